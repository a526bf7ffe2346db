package propose_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"pier/cluster"
	"pier/images/propose"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/test/kit/bubble"
)

// troubledLog is a log whose Current method fails with err for a while.
type troubledLog struct {
	propose.Log
	err          error
	began        time.Time
	lasts        time.Duration
	leading      bool
	servesStale  bool
	atStandstill bool
}

func (l troubledLog) Leading() bool             { return l.leading }
func (l troubledLog) ServesStale() bool         { return l.servesStale }
func (l troubledLog) Leaderless() time.Duration { return time.Since(l.began) }

func (l troubledLog) Current(context.Context) error {
	if time.Since(l.began) < l.lasts {
		return &model.UnavailableError{Reason: l.err.Error(), Err: l.err}
	}
	return nil
}

func (l troubledLog) CurrentAtStandstill(_ context.Context, cause error, _ func([]byte) bool) error {
	if l.atStandstill {
		return nil
	}
	return cause
}

// describeRead names the outcome of a read in one word.
func describeRead(stale, err error) string {
	switch {
	case cluster.RelayTarget(err) != "":
		return "relayed"
	case err != nil && strings.Contains(err.Error(), model.StaleRemedy):
		return "refused"
	case err != nil:
		return "failed"
	case stale != nil:
		return "stale"
	default:
		return "current"
	}
}

func TestReadsAreStaleOnlyOnTheOperatorsWord(t *testing.T) {
	behind := func(leader model.NodeID, err error) error { return &cluster.BehindError{Leader: leader, Err: err} }
	slow := context.DeadlineExceeded
	noQuorum := cluster.ErrNoQuorum
	const forever = time.Hour

	for name, c := range map[string]struct {
		log      troubledLog
		operator bool
		want     string // the outcomes for a tag, for LatestOrStale and for Latest
	}{
		"an election":     {troubledLog{err: noQuorum, lasts: 8 * time.Second}, false, "current current current"},
		"no quorum":       {troubledLog{err: noQuorum, lasts: forever}, false, "refused refused failed"},
		"the switch":      {troubledLog{err: noQuorum, lasts: forever, servesStale: true}, false, "stale stale failed"},
		"the operator":    {troubledLog{err: noQuorum, lasts: forever}, true, "stale stale failed"},
		"a halted state":  {troubledLog{err: errors.New("halted"), lasts: forever}, false, "refused refused failed"},
		"a slow leader":   {troubledLog{err: behind("", slow), lasts: 20 * time.Second}, false, "current current current"},
		"a hung leader":   {troubledLog{err: behind("", disk.ErrHangs), lasts: forever}, false, "failed failed failed"},
		"a slow follower": {troubledLog{err: behind("a", slow), lasts: forever}, false, "relayed relayed relayed"},
		"a full follower with the switch": {
			troubledLog{err: behind("a", disk.ErrNoSpace), lasts: forever, servesStale: true}, false, "relayed relayed relayed",
		},
		"the operator of a full follower": {
			troubledLog{err: behind("a", disk.ErrNoSpace), lasts: forever}, true, "relayed stale relayed",
		},
		"a full leader": {
			troubledLog{err: behind("", disk.ErrNoSpace), lasts: forever, leading: true}, false, "failed failed failed",
		},
		"a full leader at a standstill": {
			troubledLog{err: behind("", disk.ErrNoSpace), lasts: forever, leading: true, atStandstill: true},
			false, "current stale failed",
		},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			caller := propose.Internal("a test")
			caller.IsOperator = c.operator

			newLog := func() *propose.GuardedLog {
				c.log.began = time.Now()
				log, _ := propose.NewGuardedLog(c.log)
				return log
			}

			got := strings.Join([]string{
				describeRead(newLog().WaitForTags(t.Context(), caller, "app", "v1")),
				describeRead(newLog().Wait(t.Context(), caller, propose.LatestOrStale)),
				describeRead(newLog().Wait(t.Context(), caller, propose.Latest)),
			}, " ")
			if got != c.want {
				t.Errorf("the reads of a tag, with LatestOrStale and with Latest are %q, want %q", got, c.want)
			}
		})
	}
}
