package auth

import (
	"maps"
	"time"
)

const (
	failureMemory = 15 * time.Minute
	failureLimit  = 10_000
	firstPause    = 500 * time.Millisecond

	// For accounts and for addresses: how many logins may fail without a pause, and the longest pause.
	accountFailures, longestAccountPause = 5, 10 * time.Second
	sourceFailures, longestSourcePause   = 20, 30 * time.Second
)

// loginBackoff counts failed logins by account or by address and returns how long the next login must wait. It isn't
// safe for concurrent use.
type loginBackoff struct {
	free    int // failures without a pause
	longest time.Duration
	seen    map[string]failure
}

type failure struct {
	count int
	last  time.Time
}

// recent returns the number of failures, or 0 if the last one was long ago.
func (f failure) recent(now time.Time) int {
	if now.Sub(f.last) > failureMemory {
		return 0
	}
	return f.count
}

func newLoginBackoff(free int, longest time.Duration) *loginBackoff {
	return &loginBackoff{free: free, longest: longest, seen: make(map[string]failure)}
}

// note counts a failure. Pauses start at half a second and double.
func (f *loginBackoff) note(key string, now time.Time) {
	if len(f.seen) >= failureLimit {
		f.makeRoom(now)
	}
	f.seen[key] = failure{count: f.count(key, now) + 1, last: now}
}

// restart starts the pause again, if there were enough recent failures to cause a pause.
func (f *loginBackoff) restart(key string, now time.Time) {
	if count := f.count(key, now); count >= f.free {
		f.seen[key] = failure{count: count, last: now}
	}
}

// makeRoom drops old entries first, then those with the fewest failures. A flood of names can't fill the memory or
// reset the count of an account under attack.
func (f *loginBackoff) makeRoom(now time.Time) {
	for few := 0; len(f.seen) >= failureLimit*9/10; few = 2*few + 1 {
		maps.DeleteFunc(f.seen, func(_ string, was failure) bool {
			return was.count <= few || now.Sub(was.last) > failureMemory
		})
	}
}

// count returns the number of recent failures.
func (f *loginBackoff) count(key string, now time.Time) int { return f.seen[key].recent(now) }

func (f *loginBackoff) forget(key string) { delete(f.seen, key) }

// pause returns how long the next login still has to wait.
func (f *loginBackoff) pause(key string, now time.Time) time.Duration {
	was := f.seen[key]
	if was.count < f.free {
		return 0
	}
	wait := min(firstPause<<min(was.count-f.free, 16), f.longest)
	return max(0, wait-now.Sub(was.last))
}
