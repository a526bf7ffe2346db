package wait

import (
	"cmp"
	"context"
	"math"
	"time"
)

// Backoff describes a delay that starts at First, and doubles with each failure up to Longest. A Longest of 0 sets no
// limit. A Backoff has no state, so any number of jobs can share one.
type Backoff struct{ First, Longest time.Duration }

// After returns the delay that follows another one. After(0) returns the first delay.
func (b Backoff) After(previous time.Duration) time.Duration {
	const longestDoubled = math.MaxInt64 / 2 // Twice this duration doesn't overflow.

	return min(max(2*previous, b.First), cmp.Or(b.Longest, longestDoubled))
}

// Nth returns the delay after n failures in a row, or 0 if n isn't positive.
func (b Backoff) Nth(n int) time.Duration {
	const maxDoublings = 64

	var delay time.Duration
	for range min(n, maxDoublings) {
		delay = b.After(delay)
	}
	return delay
}

// Retry calls try until it returns true, and pauses after each other attempt. It returns ctx.Err() if ctx is done
// before then. The first attempt is always made, even if ctx is already done.
func (b Backoff) Retry(ctx context.Context, try func() (done bool)) error {
	var delay time.Duration
	for !try() {
		delay = b.After(delay)
		if err := Sleep(ctx, delay); err != nil {
			return err
		}
	}

	return nil
}
