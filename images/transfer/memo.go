package transfer

import (
	"sync"

	"github.com/opencontainers/go-digest"
)

// maxRemembered bounds a memo. A full one starts again, so work may be repeated.
const maxRemembered = 200_000

// memo remembers a result for each digest. The zero value is empty. It is safe for concurrent use.
type memo[T any] struct {
	mu      sync.Mutex
	results map[digest.Digest]*memoResult[T]
}

type memoResult[T any] struct {
	done  chan struct{}
	value T
}

// do returns the result for d. The first caller computes it, and the others wait for that.
func (m *memo[T]) do(d digest.Digest, compute func() T) T {
	r, first := m.claim(d)
	if first {
		r.value = compute()
		close(r.done)
	}
	<-r.done
	return r.value
}

// offer sets the result for d, unless there is one or a caller computes it. It reports whether it did.
func (m *memo[T]) offer(d digest.Digest, value T) bool {
	r, first := m.claim(d)
	if first {
		r.value = value
		close(r.done)
	}
	return first
}

func (m *memo[T]) has(d digest.Digest) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.results[d] != nil
}

func (m *memo[T]) claim(d digest.Digest) (r *memoResult[T], first bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if r = m.results[d]; r != nil {
		return r, false
	}
	if m.results == nil || len(m.results) == maxRemembered {
		m.results = make(map[digest.Digest]*memoResult[T])
	}
	r = &memoResult[T]{done: make(chan struct{})}
	m.results[d] = r
	return r, true
}
