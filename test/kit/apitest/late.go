package apitest

import (
	"context"
	"sync/atomic"
	"time"

	"pier/fsm"
	"pier/images/propose"
	"pier/internal/late"
)

// HoldUp returns a log that holds up the first command of type C on its way to the leader, and calls meanwhile. As in a
// cluster, the leader then has the command confirmed again, and after a refusal the node makes another attempt.
func HoldUp[C fsm.Command](log propose.Log, meanwhile func()) propose.Log {
	return &heldUpLog[C]{Log: log, meanwhile: meanwhile}
}

type heldUpLog[C fsm.Command] struct {
	propose.Log
	meanwhile func()
	hasHeld   atomic.Bool
}

func (l *heldUpLog[C]) Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	if _, isSelected := fsm.Unwrap(cmd).(C); isSelected && !l.hasHeld.Swap(true) {
		if err := late.Confirm(ctx, time.Time{}); err != nil {
			return nil, err
		}

		l.meanwhile()
		_ = late.Confirm(ctx, time.Time{}) // A refusal ends only this attempt.
	}

	return l.Log.Propose(ctx, cmd)
}

// LeaveAfter returns the context of a client that disconnects once the given number of its changes has been confirmed.
func LeaveAfter(ctx context.Context, changes int) context.Context {
	return late.WithCheck(ctx, time.Now(), func(context.Context, bool) error {
		if changes == 0 {
			return late.ErrAbandoned
		}

		changes--
		return nil
	})
}
