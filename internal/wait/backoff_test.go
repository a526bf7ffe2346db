package wait

import (
	"math"
	"testing"
	"time"
)

func TestNthDelayDoublesUpToTheLimit(t *testing.T) {
	limited := Backoff{First: time.Second, Longest: 5 * time.Second}

	for _, test := range []struct {
		backoff  Backoff
		failures int
		want     time.Duration
	}{
		{limited, 0, 0},
		{limited, 1, time.Second},
		{limited, 3, 4 * time.Second},
		{limited, 4, 5 * time.Second},
		{limited, math.MaxInt, 5 * time.Second},
		{Backoff{First: time.Hour, Longest: time.Minute}, 1, time.Minute},
		{Backoff{First: time.Second}, 11, 1024 * time.Second},
		{Backoff{First: time.Second}, math.MaxInt, math.MaxInt64 / 2},
	} {
		if got := test.backoff.Nth(test.failures); got != test.want {
			t.Errorf("the delay of %+v after %d failures = %s, want %s", test.backoff, test.failures, got, test.want)
		}
	}
}
