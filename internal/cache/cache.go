// Package cache provides an in-memory LRU cache whose limit is in bytes, for values that differ widely in size. Start
// with LRU. To limit a cache by its number of entries instead, use hashicorp/golang-lru directly.
package cache

import (
	"math"
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"
)

// LRU evicts the least recently used values when their total size exceeds its capacity. It is safe for concurrent use.
type LRU[K comparable, V any] struct {
	capacity int

	mu      sync.Mutex
	entries *simplelru.LRU[K, entry[V]]
	used    int
}

type entry[V any] struct {
	value V
	size  int
}

// New returns an empty cache that holds at most capacity bytes.
func New[K comparable, V any](capacity int) *LRU[K, V] {
	c := &LRU[K, V]{capacity: capacity}

	// NewLRU fails only if the number of entries is less than 1.
	c.entries, _ = simplelru.NewLRU(math.MaxInt, func(_ K, removed entry[V]) {
		c.used -= removed.size
	})

	return c
}

// Get returns the value for key and marks it as recently used. It reports whether the cache has the key.
func (c *LRU[K, V]) Get(key K) (V, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	found, ok := c.entries.Get(key)
	return found.value, ok
}

// Add stores a value, replacing any earlier value for key. size is the caller's estimate of the entry's memory in
// bytes, and must be positive. A value that is larger than the whole cache is not stored.
func (c *LRU[K, V]) Add(key K, value V, size int) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.entries.Remove(key)
	if size > c.capacity {
		return
	}

	c.entries.Add(key, entry[V]{value: value, size: size})
	c.used += size

	for c.used > c.capacity {
		c.entries.RemoveOldest()
	}
}
