package transfer

import (
	"errors"
	"sync"

	"github.com/opencontainers/go-digest"
)

// maxRemembered is the number of results at which memo.forgetIfFull empties a memo.
const maxRemembered = 200_000

// memo remembers one result for each digest. The zero value is ready to use, and is safe for concurrent use.
type memo[T any] struct {
	mu      sync.Mutex
	results map[fingerprint]T
	pending map[fingerprint]*memoResult[T] // the results that are being computed
}

type memoResult[T any] struct {
	done  chan struct{} // closed once value is set; nil if it was set from the start
	value T
}

func (r *memoResult[T]) wait() T {
	if r.done != nil {
		<-r.done
	}
	return r.value
}

// do returns the result for d. The first caller computes the result, and concurrent callers wait for it.
func (m *memo[T]) do(d digest.Digest, compute func() T) T {
	key := fingerprintOf(d)

	result, isFirst := m.claim(key)
	if isFirst {
		m.settle(key, result, compute())
	}
	return result.wait()
}

// attempt is like m.do, but forgets a temporary error or errOtherBuild, so that the next caller tries again. Callers
// that were already waiting still receive the error.
func attempt(m *memo[error], d digest.Digest, try func() error) error {
	return m.do(d, func() error {
		err := try()
		if isTemporary(err) || errors.Is(err, errOtherBuild) {
			m.forget(d)
		}
		return err
	})
}

// forget keeps the result that is being computed for d from being remembered.
func (m *memo[T]) forget(d digest.Digest) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.pending, fingerprintOf(d))
}

// forgetIfFull bounds the size of a memo that only saves work. Never call it for a memo that records what a transfer
// has copied, because that record decides which images are pinned.
func (m *memo[T]) forgetIfFull() {
	m.mu.Lock()
	defer m.mu.Unlock()

	if len(m.results) >= maxRemembered {
		m.results = nil
	}
}

// offer sets the result for d and returns true, unless a result already exists or is being computed.
func (m *memo[T]) offer(d digest.Digest, value T) bool {
	key := fingerprintOf(d)

	result, isFirst := m.claim(key)
	if isFirst {
		m.settle(key, result, value)
	}
	return isFirst
}

func (m *memo[T]) has(d digest.Digest) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.find(fingerprintOf(d)) != nil
}

// get returns the result for d, or the zero value if there is none. It waits for a result that is being computed.
func (m *memo[T]) get(d digest.Digest) (value T) {
	m.mu.Lock()
	result := m.find(fingerprintOf(d))
	m.mu.Unlock()

	if result == nil {
		return value
	}
	return result.wait()
}

// claim returns the entry for a key. If isFirst is true, the entry is new, and the caller must settle it.
func (m *memo[T]) claim(key fingerprint) (result *memoResult[T], isFirst bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if existing := m.find(key); existing != nil {
		return existing, false
	}

	if m.pending == nil {
		m.pending = make(map[fingerprint]*memoResult[T])
	}

	result = &memoResult[T]{done: make(chan struct{})}
	m.pending[key] = result
	return result, true
}

// find returns the entry for a key, or nil. The caller must hold mu.
func (m *memo[T]) find(key fingerprint) *memoResult[T] {
	if value, found := m.results[key]; found {
		return &memoResult[T]{value: value}
	}
	return m.pending[key]
}

// settle passes a value to the waiting callers, and remembers it unless forget was called.
func (m *memo[T]) settle(key fingerprint, result *memoResult[T], value T) {
	m.mu.Lock()
	defer m.mu.Unlock()

	result.value = value
	close(result.done)

	if m.pending[key] != result {
		return
	}
	delete(m.pending, key)

	if m.results == nil {
		m.results = make(map[fingerprint]T)
	}
	m.results[key] = value
}
