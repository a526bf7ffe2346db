package auth

import (
	"crypto/sha256"
	"maps"
	"time"

	"pier/internal/wait"
)

const (
	// failureWindow is how long failed logins are remembered after the most recent one.
	failureWindow = 15 * time.Minute
	// maxBackoffEntries is the maximum number of accounts or addresses that a loginBackoff tracks.
	maxBackoffEntries = 10_000
	initialBackoff    = 500 * time.Millisecond

	// accountFailures is the number of failed logins to an account after which the backoff starts.
	accountFailures   = 5
	maxAccountBackoff = 10 * time.Second

	// sourceFailures is the number of failed logins from a client address after which the backoff starts.
	sourceFailures   = 20
	maxSourceBackoff = 30 * time.Second
)

// loginBackoff counts failed logins per account or per client address, and computes how long the next login must wait.
// It isn't safe for concurrent use.
type loginBackoff struct {
	// threshold is the number of failures at which the backoff starts.
	threshold int
	maxDelay  time.Duration
	seen      map[string]failure
}

// failure records how many logins have failed, and when the most recent one did.
type failure struct {
	count int
	last  time.Time
	// guess is the digest of the most recent failure's credentials, if recordGuess has counted that failure.
	guess [sha256.Size]byte
}

// recent returns the number of failures, or 0 if the most recent failure is older than failureWindow.
func (f failure) recent(now time.Time) int {
	if now.Sub(f.last) > failureWindow {
		return 0
	}

	return f.count
}

func newLoginBackoff(threshold int, maxDelay time.Duration) *loginBackoff {
	return &loginBackoff{threshold: threshold, maxDelay: maxDelay, seen: make(map[string]failure)}
}

func (b *loginBackoff) recordFailure(key string, now time.Time) {
	if len(b.seen) >= maxBackoffEntries {
		b.evict(now)
	}

	b.seen[key] = failure{count: b.count(key, now) + 1, last: now}
}

// recordGuess is like recordFailure, but also remembers the digest of the credentials. If they are the same as those of
// the previous failure, it returns false, and only updates that failure's time.
func (b *loginBackoff) recordGuess(key string, guess [sha256.Size]byte, now time.Time) (isNew bool) {
	isNew = !b.hasJustFailed(key, guess, now, failureWindow)
	if isNew {
		b.recordFailure(key, now)
	}

	b.seen[key] = failure{count: b.seen[key].count, last: now, guess: guess}
	return isNew
}

// hasJustFailed reports whether the most recent failure for key had the same credentials, and is younger than maxAge.
func (b *loginBackoff) hasJustFailed(key string, guess [sha256.Size]byte, now time.Time, maxAge time.Duration) bool {
	return b.seen[key].guess == guess && now.Sub(b.seen[key].last) < maxAge
}

// restart starts the current delay over without counting a failure. It does nothing if key is below the threshold.
func (b *loginBackoff) restart(key string, now time.Time) {
	if count := b.count(key, now); count >= b.threshold {
		b.seen[key] = failure{count: count, last: now}
	}
}

// evict frees at least a tenth of the table. It drops expired entries first, and then those with the fewest failures,
// so a flood of made-up names can neither exhaust memory nor reset the count of an account that is under attack.
func (b *loginBackoff) evict(now time.Time) {
	for cutoff := 0; len(b.seen) >= maxBackoffEntries*9/10; cutoff = 2*cutoff + 1 {
		maps.DeleteFunc(b.seen, func(_ string, f failure) bool { return f.recent(now) <= cutoff })
	}
}

// count returns the number of recent failed logins for key.
func (b *loginBackoff) count(key string, now time.Time) int {
	return b.seen[key].recent(now)
}

func (b *loginBackoff) forget(key string) { delete(b.seen, key) }

// remaining returns how long the next login still has to wait. The delay starts at initialBackoff, and doubles with
// each further failure.
func (b *loginBackoff) remaining(key string, now time.Time) time.Duration {
	failures := b.seen[key]
	if failures.count < b.threshold {
		return 0
	}

	delay := wait.Backoff{First: initialBackoff, Longest: b.maxDelay}.Nth(failures.count - b.threshold + 1)
	return max(0, delay-now.Sub(failures.last))
}
