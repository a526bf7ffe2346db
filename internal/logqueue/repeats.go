package logqueue

import (
	"maps"
	"strings"
	"sync"
	"time"
	"unicode"
)

const (
	// repeatInterval is how often a lasting fault is logged.
	repeatInterval = 10 * time.Minute
	// maxFaults limits how many faults a Repeats remembers. Any further ones aren't logged until the first have expired.
	maxFaults = 1000
)

// Repeats keeps a lasting fault from filling the log. The zero value is ready to use, and it is safe for concurrent
// use.
type Repeats struct {
	mu     sync.Mutex
	logged map[string]time.Time
}

// WithoutNumbers turns a message into a key that stays the same while only its counts and durations change.
func WithoutNumbers(message string) string {
	return strings.Join(strings.FieldsFunc(message, unicode.IsDigit), "")
}

// Allow reports whether to log the fault that key identifies. It is true at most once in ten minutes for each key.
func (r *Repeats) Allow(key string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	isOld := func(_ string, logged time.Time) bool { return time.Since(logged) >= repeatInterval }
	if logged, ok := r.logged[key]; ok && !isOld(key, logged) {
		return false
	}

	maps.DeleteFunc(r.logged, isOld)
	if len(r.logged) >= maxFaults {
		return false
	}

	if r.logged == nil {
		r.logged = make(map[string]time.Time)
	}
	r.logged[key] = time.Now()
	return true
}
