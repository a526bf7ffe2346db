package wait

import (
	"context"
	"time"
)

// Sleep pauses for the duration d. If ctx is done before that, Sleep returns early with ctx.Err().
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

// Retry calls try until it returns true, with a fixed pause between the attempts. It returns ctx.Err() if ctx is done
// before then. The first attempt is always made, even if ctx is already done.
func Retry(ctx context.Context, pause time.Duration, try func() (done bool)) error {
	return Backoff{First: pause, Longest: pause}.Retry(ctx, try)
}

// Every calls do once per interval until ctx is done, starting after the first interval. Calls never overlap. As with a
// time.Ticker, ticks are dropped if do is too slow to keep up.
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
