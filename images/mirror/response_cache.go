package mirror

import (
	"errors"
	"time"

	"pier/images/remote"
	"pier/internal/cache"
	"pier/internal/limits"
)

const (
	// maxCacheBytes bounds the memory for the cached responses of one upstream.
	maxCacheBytes = 32 << 20
	// entryOverhead is added to the size of each cached response, to account for its key and its fixed fields.
	entryOverhead = 1 << 10
	// notFoundTTL is the longest time for which a 404 response is cached.
	notFoundTTL = time.Minute
	// digestTTL is how long it is remembered that the upstream has a manifest or a blob. A digest can't get out of date.
	digestTTL = time.Minute
)

// responseCache holds an upstream's recent responses in memory, each with its own TTL. It is safe for concurrent use.
type responseCache struct {
	entries cache.Sized[string, cachedResponse]
}

type cachedResponse struct {
	value   any
	expires time.Time
}

func newResponseCache() *responseCache {
	return &responseCache{entries: cache.NewSized[string, cachedResponse](limits.CacheSize(maxCacheBytes))}
}

// put caches a value. size estimates the value's memory in bytes, and may be 0 for a small value.
func (c *responseCache) put(key string, value any, ttl time.Duration, size int) {
	c.entries.Add(key, cachedResponse{value: value, expires: time.Now().Add(ttl)}, size+entryOverhead)
}

// cached returns the value under a key, and its remaining TTL. ok is false if the value is missing or has expired,
// though an expired value is still returned.
func cached[T any](c *responseCache, key string) (value T, ttl time.Duration, ok bool) {
	entry, _ := c.entries.Get(key)
	value, found := entry.value.(T)
	ttl = time.Until(entry.expires)

	return value, ttl, found && ttl > 0
}

// ttlFor returns how long to cache the result of a request that ended with err, which may be nil. An outage isn't
// cached, because the backoff already prevents further requests to the upstream.
func (c *client) ttlFor(err error) time.Duration {
	_, fromUpstream := errors.AsType[*remote.Error](err)

	switch {
	case err == nil:
		return c.Fresh
	case errors.Is(err, remote.ErrNotFound):
		return min(c.Fresh, notFoundTTL)
	case fromUpstream && !remote.IsOutage(err):
		return min(c.Fresh, remote.DefaultBackoff)
	}
	return 0
}

// retryPause returns how long a download that has failed isn't repeated, since it costs much more than a check.
func (c *client) retryPause() time.Duration {
	if c.Fresh == 0 {
		return remote.DefaultBackoff
	}
	return min(c.Fresh, remote.DefaultBackoff)
}
