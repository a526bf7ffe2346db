package bubble

import (
	"testing"
	"testing/synctest"
	"time"
)

// gracePeriod is how long goroutines get to exit after a test. On shutdown, memberlist v0.6.0 doesn't wait for its last
// probe, and net/http doesn't wait for pending dials and closing connections.
const gracePeriod = time.Minute

// Test runs f on a fake clock, in parallel with other tests. It panics if f leaks a goroutine. Package synctest doesn't
// allow f to call t.Run, so use Run for subtests.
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

// Serial is like Test, but doesn't run in parallel with other tests. Use it for tests that measure memory, set
// environment variables, or change the process's user, as a command does that root runs in another user's directory.
func Serial(t *testing.T, f func(*testing.T)) {
	t.Helper()

	isSkipped := false
	synctest.Test(t, func(t *testing.T) {
		defer func() { isSkipped = t.Skipped() }()

		// The fake clock starts in 2000, but Pier's CA certificates are only valid from 2020.
		start := time.Date(2025, time.January, 1, 0, 0, 0, 0, time.UTC)
		time.Sleep(time.Until(start))

		t.Cleanup(func() { time.Sleep(gracePeriod) })
		f(t)
	})

	// In Go 1.27, synctest.Test passes a failure on to the outer test, but reports a skipped test as passed.
	if isSkipped {
		t.SkipNow()
	}
}
