package limits

import (
	"sync"
	"time"
)

// costlyReuse is how many times longer a Costly keeps a result than it took to compute it.
const costlyReuse = 100

// Costly limits a recurring computation to about 1% of the time, by reusing its result. A quick computation therefore
// stays up to date. The zero value is ready to use, and a Costly is safe for concurrent use.
type Costly[T any] struct {
	mu      sync.Mutex
	result  T
	expires time.Time
}

// Get returns the previous result if it is recent enough, and otherwise calls compute. Other callers wait meanwhile.
func (c *Costly[T]) Get(compute func() T) T {
	c.mu.Lock()
	defer c.mu.Unlock()

	began := time.Now()
	if began.Before(c.expires) {
		return c.result
	}

	c.result = compute()
	c.expires = began.Add(costlyReuse * time.Since(began))
	return c.result
}
