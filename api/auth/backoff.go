package auth

import (
	"maps"
	"time"
)

const (
	failureWindow     = 15 * time.Minute
	maxBackoffEntries = 10_000
	initialBackoff    = 500 * time.Millisecond

	// For accounts and for addresses: how many logins may fail without a pause, and the longest pause.
	accountFailures, maxAccountBackoff = 5, 10 * time.Second
	sourceFailures, maxSourceBackoff   = 20, 30 * time.Second
)

// loginBackoff counts failed logins by account or by address and returns how long the next login must wait. It isn't
// safe for concurrent use.
type loginBackoff struct {
	threshold int // failures without a pause
	maxDelay  time.Duration
	seen      map[string]failure
}

type failure struct {
	count int
	last  time.Time
}

// recent returns the number of failures, or 0 if the last one was long ago.
func (f failure) recent(now time.Time) int {
	if now.Sub(f.last) > failureWindow {
		return 0
	}
	return f.count
}

func newLoginBackoff(free int, longest time.Duration) *loginBackoff {
	return &loginBackoff{threshold: free, maxDelay: longest, seen: make(map[string]failure)}
}

// recordFailure counts a failure. Pauses start at half a second and double.
func (f *loginBackoff) recordFailure(key string, now time.Time) {
	if len(f.seen) >= maxBackoffEntries {
		f.evict(now)
	}
	f.seen[key] = failure{count: f.count(key, now) + 1, last: now}
}

// restart starts the pause again, if there were enough recent failures to cause a pause.
func (f *loginBackoff) restart(key string, now time.Time) {
	if count := f.count(key, now); count >= f.threshold {
		f.seen[key] = failure{count: count, last: now}
	}
}

// evict drops old entries first, then those with the fewest failures. A flood of names can't fill the memory or
// reset the count of an account under attack.
func (f *loginBackoff) evict(now time.Time) {
	for few := 0; len(f.seen) >= maxBackoffEntries*9/10; few = 2*few + 1 {
		maps.DeleteFunc(f.seen, func(_ string, was failure) bool {
			return was.count <= few || now.Sub(was.last) > failureWindow
		})
	}
}

// count returns the number of recent failures.
func (f *loginBackoff) count(key string, now time.Time) int { return f.seen[key].recent(now) }

func (f *loginBackoff) forget(key string) { delete(f.seen, key) }

// remaining returns how long the next login still has to wait.
func (f *loginBackoff) remaining(key string, now time.Time) time.Duration {
	was := f.seen[key]
	if was.count < f.threshold {
		return 0
	}
	wait := min(initialBackoff<<min(was.count-f.threshold, 16), f.maxDelay)
	return max(0, wait-now.Sub(was.last))
}
