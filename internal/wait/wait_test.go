package wait

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestSleepEndsAfterItsDurationOrWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		began := time.Now()
		if err := Sleep(ctx, time.Second); err != nil || time.Since(began) != time.Second {
			t.Errorf("Sleep returned after %s with %v, want 1s and no error", time.Since(began), err)
		}
		if err := Sleep(ctx, time.Hour); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) != time.Minute {
			t.Errorf("Sleep past the deadline returned after %s with %v, want 1m and DeadlineExceeded", time.Since(began), err)
		}
	})
}

func TestBackoffDoublesItsPauseUpToTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var seconds []float64
		began := time.Now()
		err := Backoff{First: time.Second, Longest: 4 * time.Second}.Retry(t.Context(), func() bool {
			seconds = append(seconds, time.Since(began).Seconds())
			return len(seconds) == 5
		})
		if err != nil || !slices.Equal(seconds, []float64{0, 1, 3, 7, 11}) {
			t.Errorf("Backoff tried at the seconds %v and returned %v, want [0 1 3 7 11] and no error", seconds, err)
		}
	})
}

func TestRetryTriesOnceWithACanceledContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	tries := 0
	if err := Retry(ctx, time.Hour, func() bool { tries++; return false }); tries != 1 || !errors.Is(err, ctx.Err()) {
		t.Errorf("Retry made %d attempts and returned %v, want 1 and context.Canceled", tries, err)
	}
}

func TestEveryRunsOncePerInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3500*time.Millisecond)
		defer cancel()
		calls := 0
		if Every(ctx, time.Second, func() { calls++ }); calls != 3 {
			t.Errorf("Every made %d calls in 3.5 intervals, want 3", calls)
		}
	})
}
