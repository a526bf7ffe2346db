package api

import (
	"sync"
	"time"
)

// stallMemory is how long a stall counts at least. It is forgotten after twice that time.
const stallMemory = time.Minute

// stalls counts by address the connections that were closed because their clients didn't finish a request. It is safe
// for concurrent use.
type stalls struct {
	limit int64

	mu            sync.Mutex
	since         time.Time // when recent began
	recent, older map[string]int64
}

func (s *stalls) note(source string, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.age(now)
	s.recent[source]++
}

// many reports whether an address has reached the limit.
func (s *stalls) many(source string, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.age(now)
	return s.recent[source]+s.older[source] >= s.limit
}

func (s *stalls) age(now time.Time) {
	passed := now.Sub(s.since)
	if passed < stallMemory {
		return
	}
	s.older, s.recent, s.since = s.recent, make(map[string]int64), now
	if passed >= 2*stallMemory {
		s.older = nil
	}
}
