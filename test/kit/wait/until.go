package wait

import (
	"testing"
	"time"
)

// Until calls check repeatedly until it returns nil, and fails the test if that takes longer than limit. what describes
// the condition. The pauses between checks grow to 50 ms, and further if limit is longer than a minute.
func Until(t testing.TB, limit time.Duration, what string, check func() error) {
	t.Helper()
	deadline := time.NewTimer(limit)
	defer deadline.Stop()
	pause, longest := time.Millisecond, max(50*time.Millisecond, limit/1200)
	for {
		err := check()
		if err == nil {
			return
		}
		select {
		case <-deadline.C:
			t.Fatalf("%s: not within %s: %v", what, limit, err)
		case <-time.After(pause):
			pause = min(2*pause, longest)
		}
	}
}
