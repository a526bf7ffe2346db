// Package cache provides in-memory caches that evict the least recently used values. LRU is limited by its number of
// entries, and Sized by their bytes. Both are built on hashicorp/golang-lru.
//
// They are interfaces to keep builds quick. Go compiles the methods of a generic struct again in every package that can
// reach the type, even through private fields, and almost every package can reach a cache.
package cache

import (
	"math"
	"sync"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/hashicorp/golang-lru/v2/simplelru"
)

// LRU holds a limited number of values. It is safe for concurrent use. Only Add and Get count as a use of a value.
type LRU[K comparable, V any] interface {
	Add(key K, value V) (evicted bool)
	Get(key K) (value V, ok bool)
	GetOldest() (key K, value V, ok bool)
	Contains(key K) bool
	Keys() []K
	Len() int
	Remove(key K) (present bool)
	Purge()
}

// New returns an empty cache that holds at most the given number of entries, and at least one.
func New[K comparable, V any](entries int) LRU[K, V] {
	c, _ := lru.New[K, V](max(entries, 1)) // lru.New fails only for a size below 1.
	return c
}

// Sized holds values that differ widely in size, up to a total number of bytes. It is safe for concurrent use.
type Sized[K comparable, V any] interface {
	// Add stores a value, replacing any earlier value for key. size is the caller's estimate of the entry's memory in
	// bytes, and must be positive. A value that is larger than the whole cache is not stored.
	Add(key K, value V, size int)

	// Get returns the value for key and marks it as recently used. It reports whether the cache has the key.
	Get(key K) (value V, ok bool)
}

// NewSized returns an empty cache that holds at most capacity bytes.
func NewSized[K comparable, V any](capacity int) Sized[K, V] {
	c := &sized[K, V]{capacity: capacity}

	// NewLRU fails only if the number of entries is less than 1.
	c.entries, _ = simplelru.NewLRU(math.MaxInt, func(_ K, removed entry[V]) {
		c.used -= removed.size
	})

	return c
}

type sized[K comparable, V any] struct {
	capacity int

	mu      sync.Mutex
	entries *simplelru.LRU[K, entry[V]]
	used    int
}

type entry[V any] struct {
	value V
	size  int
}

func (c *sized[K, V]) Get(key K) (V, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	found, ok := c.entries.Get(key)
	return found.value, ok
}

func (c *sized[K, V]) Add(key K, value V, size int) {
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
