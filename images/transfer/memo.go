package transfer

import (
	"sync"

	"github.com/opencontainers/go-digest"
)

// maxRemembered bounds the number of results in a memo. A full memo forgets everything, so work may be repeated.
const maxRemembered = 200_000

// memo remembers one result for each digest. The zero value is ready to use, and is safe for concurrent use.
type memo[T any] struct {
	mu      sync.Mutex
	results map[digest.Digest]*memoResult[T]
}

type memoResult[T any] struct {
	done  chan struct{} // closed once value is set
	value T
}

// do returns the result for d. The first caller computes the result, and concurrent callers wait for it.
func (m *memo[T]) do(d digest.Digest, compute func() T) T {
	result, isFirst := m.claim(d)
	if isFirst {
		result.value = compute()
		close(result.done)
	}

	<-result.done
	return result.value
}

// attempt is like m.do, but forgets a temporary error, so that the next caller tries again. Callers that were already
// waiting still receive the error.
func attempt(m *memo[error], d digest.Digest, try func() error) error {
	return m.do(d, func() error {
		err := try()
		if isTemporary(err) {
			m.forget(d)
		}
		return err
	})
}

func (m *memo[T]) forget(d digest.Digest) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.results, d)
}

// offer sets the result for d and returns true, unless a result already exists or is being computed.
func (m *memo[T]) offer(d digest.Digest, value T) bool {
	result, isFirst := m.claim(d)
	if isFirst {
		result.value = value
		close(result.done)
	}
	return isFirst
}

func (m *memo[T]) has(d digest.Digest) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.results[d] != nil
}

// get returns the result for d, or the zero value if there is none. It waits for a result that is being computed.
func (m *memo[T]) get(d digest.Digest) (value T) {
	m.mu.Lock()
	result := m.results[d]
	m.mu.Unlock()

	if result == nil {
		return value
	}
	<-result.done
	return result.value
}

// claim returns the entry for d. If isFirst is true, the entry is new, and the caller must complete it.
func (m *memo[T]) claim(d digest.Digest) (result *memoResult[T], isFirst bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if existing := m.results[d]; existing != nil {
		return existing, false
	}

	if m.results == nil || len(m.results) == maxRemembered {
		m.results = make(map[digest.Digest]*memoResult[T])
	}

	result = &memoResult[T]{done: make(chan struct{})}
	m.results[d] = result
	return result, true
}
