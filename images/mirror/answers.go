package mirror

import (
	"slices"
	"sync"
	"time"

	"pier/images/remote"
	"pier/internal/cache"
)

const (
	// maxAnswerBytes bounds the memory for the remembered answers of one upstream, and answerBytes is the least that
	// one of them counts.
	maxAnswerBytes, answerBytes = 32 << 20, 1 << 10
	// notFoundTime is the longest time for which a 404 is remembered.
	notFoundTime = time.Minute
)

// answerCache remembers what an upstream has said, each answer for its own time. It is safe for concurrent use.
type answerCache struct {
	all *cache.LRU[string, cachedAnswer]
	// movesMu makes addMove, which reads an entry and then replaces it, atomic.
	movesMu sync.Mutex
}

type cachedAnswer struct {
	value any
	until time.Time
}

func newAnswerCache() *answerCache {
	return &answerCache{all: cache.New[string, cachedAnswer](maxAnswerBytes)}
}

// put remembers a value that takes about that many bytes.
func (c *answerCache) put(key string, value any, life time.Duration, bytes int) {
	c.all.Add(key, cachedAnswer{value: value, until: time.Now().Add(life)}, bytes+answerBytes)
}

// addMove adds a move to the list under a key, which keeps the newest ones.
func (c *answerCache) addMove(key string, move tagMove) {
	const maxMoves = 32
	c.movesMu.Lock()
	defer c.movesMu.Unlock()
	old, _ := c.all.Get(key)
	moves, _ := old.value.([]tagMove)
	moves = slices.DeleteFunc(slices.Clone(moves), func(m tagMove) bool {
		return m.tag == move.tag || time.Now().After(old.until)
	})
	moves = append(moves[max(len(moves)-maxMoves, 0):], move)
	c.put(key, moves, notFoundTime, 256*len(moves))
}

// cached returns a remembered value, and for how much longer it is valid.
func cached[T any](c *answerCache, key string) (value T, left time.Duration, ok bool) {
	a, _ := c.all.Get(key)
	value, ok = a.value.(T)
	left = time.Until(a.until)
	return value, left, ok && left > 0
}

// lifeOf returns for how long the result of a request is remembered.
func (c *client) lifeOf(err error) time.Duration {
	switch failure, _ := err.(*remote.Error); {
	case err == nil:
		return c.Fresh
	case err == remote.ErrNotFound:
		return min(c.Fresh, notFoundTime)
	case failure != nil && !failure.Outage: // after a general one, the upstream rests
		return min(c.Fresh, remote.DefaultBackoff)
	}
	return 0
}
