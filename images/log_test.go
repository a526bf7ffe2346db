package images_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"pier/images"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/test/bubble"
)

// lateLog fails to become current until a time.
type lateLog struct {
	images.Log
	leading bool
	err     error
	until   time.Time
}

func (l lateLog) Leading() bool             { return l.leading }
func (l lateLog) Leaderless() time.Duration { return 0 }

func (l lateLog) Current(context.Context) error {
	if time.Now().Before(l.until) {
		return &model.UnavailableError{Err: l.err}
	}
	return nil
}

// A tag is answered from old state only if no node can be asked for a newer one.
func TestFreshnessOfTags(t *testing.T) {
	full := fmt.Errorf("%w: %w", images.ErrBehind, disk.ErrNoSpace)
	for name, c := range map[string]struct {
		leading       bool
		err           error
		lasts         time.Duration
		stale, behind bool
	}{
		"no quorum":                 {false, errors.New("no quorum"), time.Hour, true, false},
		"a slow leader":             {true, images.ErrBehind, 20 * time.Second, false, false},
		"a leader whose disk hangs": {true, images.ErrBehind, time.Hour, false, true},
		"a slow follower":           {false, images.ErrBehind, 20 * time.Second, false, true},
		"a full follower":           {false, full, time.Hour, false, true},
		"a full leader":             {true, full, time.Hour, true, false},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			log := images.NewGuardedLog(lateLog{leading: c.leading, err: c.err, until: time.Now().Add(c.lasts)})
			stale, err := log.Wait(t.Context(), images.Internal("test"), images.LatestUnlessCutOff)
			if (stale != nil) != c.stale || errors.Is(err, images.ErrBehind) != c.behind {
				t.Errorf("stale: %v, error: %v", stale, err)
			}
		})
	}
}
