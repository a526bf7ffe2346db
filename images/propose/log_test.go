package propose_test

import (
	"errors"
	"testing"
	"time"

	"pier/images/propose"
	"pier/internal/late"
	"pier/test/kit/bubble"
)

func TestRecheckIfLate(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		log, _ := propose.NewGuardedLog(troubledLog{})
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
