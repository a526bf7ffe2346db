package mirror

import (
	"slices"
	"sync"
	"time"

	"pier/images/remote"
	"pier/internal/cache"
)

const (
	// maxCacheBytes bounds the memory for the remembered answers of one upstream, and entryOverhead is the least that
	// one of them counts.
	maxCacheBytes, entryOverhead = 32 << 20, 1 << 10
	// notFoundTTL is the longest time for which a 404 is remembered.
	notFoundTTL = time.Minute
)

// responseCache remembers what an upstream has said, each answer for its own time. It is safe for concurrent use.
type responseCache struct {
	all *cache.LRU[string, cachedResponse]
	// movesMu makes addMove, which reads an entry and then replaces it, atomic.
	movesMu sync.Mutex
}

type cachedResponse struct {
	value any
	until time.Time
}

func newResponseCache() *responseCache {
	return &responseCache{all: cache.New[string, cachedResponse](maxCacheBytes)}
}

// put remembers a value that takes about that many bytes.
func (c *responseCache) put(key string, value any, life time.Duration, bytes int) {
	c.all.Add(key, cachedResponse{value: value, until: time.Now().Add(life)}, bytes+entryOverhead)
}

// addMove adds a move to the list under a key, which keeps the newest ones.
func (c *responseCache) addMove(key string, move tagMove) {
	const maxMoves = 32
	c.movesMu.Lock()
	defer c.movesMu.Unlock()
	old, _ := c.all.Get(key)
	moves, _ := old.value.([]tagMove)
	moves = slices.DeleteFunc(slices.Clone(moves), func(m tagMove) bool {
		return m.tag == move.tag || time.Now().After(old.until)
	})
	moves = append(moves[max(len(moves)-maxMoves, 0):], move)
	c.put(key, moves, notFoundTTL, 256*len(moves))
}

// cached returns a remembered value, and for how much longer it is valid.
func cached[T any](c *responseCache, key string) (value T, left time.Duration, ok bool) {
	a, _ := c.all.Get(key)
	value, ok = a.value.(T)
	left = time.Until(a.until)
	return value, left, ok && left > 0
}

// ttlFor returns for how long the result of a request is remembered.
func (c *client) ttlFor(err error) time.Duration {
	switch failure, _ := err.(*remote.Error); {
	case err == nil:
		return c.Fresh
	case err == remote.ErrNotFound:
		return min(c.Fresh, notFoundTTL)
	case failure != nil && !failure.Outage: // after a general one, the upstream rests
		return min(c.Fresh, remote.DefaultBackoff)
	}
	return 0
}
