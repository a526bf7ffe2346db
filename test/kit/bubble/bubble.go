package bubble

import (
	"testing"
	"testing/synctest"
	"time"
)

// gracePeriod is the time that goroutines get to end after a test. memberlist v0.6.0 doesn't wait for its last probe, nor
// net/http for its dials and closing connections.
const gracePeriod = time.Minute

// Test runs f in a bubble, in parallel with other tests. It panics if f leaves a goroutine behind. f can't call t.Run.
func Test(t *testing.T, f func(*testing.T)) {
	t.Helper()
	t.Parallel()
	Serial(t, f)
}

// Run is like Test, but runs f as a subtest.
func Run(t *testing.T, name string, f func(*testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { Test(t, f) })
}

// Serial is like Test, but no other test runs meanwhile. It is for tests that measure memory or set the environment.
func Serial(t *testing.T, f func(*testing.T)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2025, time.January, 1, 0, 0, 0, 0, time.UTC))) // CAs are valid from 2020
		t.Cleanup(func() { time.Sleep(gracePeriod) })
		f(t)
	})
}
