package api

import (
	"sync"
	"time"
)

// stallMemory is the length of the window in which stalls are counted. A stall counts during its own window and the
// next one.
const stallMemory = time.Minute

// stalls counts, for each client address, the recent connections that were closed because the client didn't finish its
// request. It is safe for concurrent use.
type stalls struct {
	limit int64 // the number of stalls at which an address gets a shorter grace period

	mu     sync.Mutex
	since  time.Time        // when the current window began
	recent map[string]int64 // the counts in the current window
	older  map[string]int64 // the counts in the previous window
}

// note counts one stalled connection for an address.
func (s *stalls) note(source string, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.age(now)
	s.recent[source]++
}

// many reports whether an address has recently stalled at least s.limit connections.
func (s *stalls) many(source string, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.age(now)
	return s.recent[source]+s.older[source] >= s.limit
}

// age starts a new window if the current one has expired. s.mu must be held.
func (s *stalls) age(now time.Time) {
	elapsed := now.Sub(s.since)
	if elapsed < stallMemory {
		return
	}

	s.older = s.recent
	if elapsed >= 2*stallMemory {
		s.older = nil
	}

	s.recent = make(map[string]int64)
	s.since = now
}
