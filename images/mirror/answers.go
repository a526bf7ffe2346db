package mirror

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/simplelru"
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
	mu    sync.Mutex
	all   *simplelru.LRU // string → cachedAnswer
	bytes int
}

type cachedAnswer struct {
	value any
	until time.Time
	bytes int
}

func newAnswerCache() *answerCache {
	c := &answerCache{}
	c.all, _ = simplelru.NewLRU(maxAnswerBytes/answerBytes, func(_, a any) { c.bytes -= a.(cachedAnswer).bytes })
	return c
}

// put remembers a value that takes about that many bytes.
func (c *answerCache) put(key string, value any, life time.Duration, bytes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.replace(key, value, life, bytes)
}

// addMove adds a move to the list under a key, which keeps the newest ones.
func (c *answerCache) addMove(key string, move tagMove) {
	const maxMoves = 32
	c.mu.Lock()
	defer c.mu.Unlock()
	found, _ := c.all.Get(key)
	old, _ := found.(cachedAnswer)
	moves, _ := old.value.([]tagMove)
	moves = slices.DeleteFunc(slices.Clone(moves), func(m tagMove) bool {
		return m.tag == move.tag || time.Now().After(old.until)
	})
	moves = append(moves[max(len(moves)-maxMoves, 0):], move)
	c.replace(key, moves, notFoundTime, 256*len(moves))
}

// replace is put for a caller that holds mu.
func (c *answerCache) replace(key string, value any, life time.Duration, bytes int) {
	c.all.Remove(key)
	c.bytes += bytes + answerBytes
	c.all.Add(key, cachedAnswer{value, time.Now().Add(life), bytes + answerBytes})
	for c.bytes > maxAnswerBytes {
		c.all.RemoveOldest()
	}
}

// cached returns a remembered value, and for how much longer it is valid.
func cached[T any](c *answerCache, key string) (value T, left time.Duration, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	found, _ := c.all.Get(key)
	a, _ := found.(cachedAnswer)
	value, ok = a.value.(T)
	left = time.Until(a.until)
	return value, left, ok && left > 0
}

// lifeOf returns for how long the result of a request is remembered.
func (c *client) lifeOf(err error) time.Duration {
	switch failure, _ := err.(*Error); {
	case err == nil:
		return c.Fresh
	case err == errNotFound:
		return min(c.Fresh, notFoundTime)
	case failure != nil && !failure.general: // after a general one, the upstream rests
		return min(c.Fresh, restTime)
	}
	return 0
}
