package wait

import (
	"context"
	"time"
)

// Sleep pauses for d. If ctx ends first, it returns the error of ctx.
func Sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-timer.C:
		return nil
	}
}

// Retry calls try until it returns true, and pauses between the calls. The first call is made even if ctx has ended.
// If ctx ends before try returns true, Retry returns the error of ctx.
func Retry(ctx context.Context, pause time.Duration, try func() (done bool)) error {
	return Backoff(ctx, pause, pause, try)
}

// Backoff is like Retry, but each pause is twice as long as the one before, from first up to longest.
func Backoff(ctx context.Context, first, longest time.Duration, try func() (done bool)) error {
	for pause := first; !try(); pause = min(2*pause, longest) {
		if err := Sleep(ctx, pause); err != nil {
			return err
		}
	}
	return nil
}

// Every calls do after each interval, until ctx ends. It leaves out the calls that a slow call has missed.
func Every(ctx context.Context, interval time.Duration, do func()) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			do()
		}
	}
}
