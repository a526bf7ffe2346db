package wait

import (
	"testing"
	"time"
)

// Until polls check until it returns nil, and fails the test if that takes longer than timeout. The what argument
// describes the condition, and appears in the failure message along with the last error. The polling interval grows
// from 1 ms to 50 ms, or further if timeout is longer than a minute.
func Until(t testing.TB, timeout time.Duration, what string, check func() error) {
	t.Helper()

	deadline := time.NewTimer(timeout)
	defer deadline.Stop()

	interval := time.Millisecond
	maxInterval := max(50*time.Millisecond, timeout/1200)
	for {
		err := check()
		if err == nil {
			return
		}

		select {
		case <-deadline.C:
			t.Fatalf("%s: timed out after %s: %v", what, timeout, err)
		case <-time.After(interval):
			interval = min(2*interval, maxInterval)
		}
	}
}
