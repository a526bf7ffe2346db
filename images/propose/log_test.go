package propose_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"pier/cluster"
	"pier/images/propose"
	"pier/internal/disk"
	"pier/internal/late"
	"pier/internal/model"
	"pier/test/kit/bubble"
)

// lateLog is a log whose Current method fails until the given time.
type lateLog struct {
	propose.Log
	leading bool
	err     error
	until   time.Time
}

func (l lateLog) Leading() bool { return l.leading }

func (l lateLog) Current(context.Context) error {
	if time.Now().Before(l.until) {
		return &model.UnavailableError{Err: l.err}
	}
	return nil
}

// A tag is resolved from stale state only if no other node can be asked for the current state.
func TestStaleReadsAreOnlyALastResort(t *testing.T) {
	behind := func(leader model.NodeID, err error) error { return &cluster.BehindError{Leader: leader, Err: err} }
	slow := context.DeadlineExceeded

	for name, c := range map[string]struct {
		leading       bool
		err           error
		lasts         time.Duration
		stale, behind bool
	}{
		"no quorum":                 {false, errors.New("no quorum"), time.Hour, true, false},
		"a slow leader":             {true, behind("", slow), 20 * time.Second, false, false},
		"a leader whose disk hangs": {true, behind("", disk.ErrHangs), time.Hour, false, true},
		"a slow follower":           {false, behind("a", slow), 20 * time.Second, false, true},
		"a full follower":           {false, behind("a", disk.ErrNoSpace), time.Hour, false, true},
		"a full leader":             {true, behind("", disk.ErrNoSpace), time.Hour, true, false},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			log, _ := propose.NewGuardedLog(lateLog{leading: c.leading, err: c.err, until: time.Now().Add(c.lasts)})
			stale, err := log.Wait(t.Context(), propose.Internal("test"), propose.LatestUnlessCutOff)
			if (stale != nil) != c.stale || errors.Is(err, cluster.ErrBehind) != c.behind {
				t.Errorf("Wait = stale %v, error %v, want stale: %t, ErrBehind: %t", stale, err, c.stale, c.behind)
			}
		})
	}
}

func TestRecheckIfLate(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		log, _ := propose.NewGuardedLog(lateLog{})
		errChanged := errors.New("the grounds have changed")

		// Like a check that notes what it has found, this one fails only once.
		var calls int
		failOnce := func() error {
			if calls++; calls == 1 {
				return errChanged
			}
			return nil
		}

		ctx := log.RecheckIfLate(t.Context(), propose.Internal("a test"), failOnce)
		if err := late.Confirm(ctx, time.Time{}); err != nil || calls > 0 {
			t.Errorf("the first attempt = %v after %d checks, want success without a check", err, calls)
		}
		for range 2 {
			if err := late.Confirm(ctx, time.Time{}); !errors.Is(err, errChanged) {
				t.Errorf("a further attempt = %v, want %v", err, errChanged)
			}
		}

		calls = 0
		ctx = log.RecheckIfLate(t.Context(), propose.Internal("a test"), failOnce)
		if err := late.Confirm(ctx, time.Now().Add(time.Second)); !errors.Is(err, errChanged) {
			t.Errorf("the first attempt after a gap = %v, want %v", err, errChanged)
		}
	})
}
