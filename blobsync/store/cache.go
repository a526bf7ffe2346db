package store

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
)

// useInterval is how exactly the disk records the last use of a cached blob.
const useInterval = 10 * time.Minute

// Cache is the blobs that this node needn't keep. They are read like other blobs, but never count as copies, and the
// least recently used are deleted when their space is needed. Each has an empty file in cached/, with the time of its
// last use.
type Cache struct {
	s     *files
	bytes atomic.Int64

	mu    sync.Mutex
	blobs map[digest.Digest]*cachedBlob
	// moving is held while a blob is evicted, and while Keep syncs. Reads never wait for it.
	moving sync.Mutex
}

type cachedBlob struct {
	size           int64
	used, recorded time.Time
}

// load reads cached/, and removes the marks of blobs that are gone.
func (c *Cache) load() error {
	c.blobs = make(map[digest.Digest]*cachedBlob)
	marks, err := c.s.list("cached")
	for path, d := range marks {
		size, absent := c.s.Stat(d)
		if info, failed := os.Lstat(path); absent == nil && failed == nil {
			c.blobs[d] = &cachedBlob{size: size, used: info.ModTime(), recorded: info.ModTime()}
			c.bytes.Add(size)
		} else {
			_ = os.Remove(path) // the next start tries again
		}
	}
	return err
}

// Add makes a blob part of the cache. The mark isn't synced: without it, the node only keeps the blob for longer.
func (c *Cache) Add(d digest.Digest, size int64) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.add(d, size)
}

// Expect is Add for a blob that is about to be stored, so that it never counts as a copy. It does nothing if the blob
// is there already, since a push may have counted that file. If the blob isn't stored after all, call Keep.
func (c *Cache) Expect(d digest.Digest, size int64) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.s.isMissing(d) {
		return nil
	}
	return c.add(d, size)
}

func (c *Cache) add(d digest.Digest, size int64) error {
	if c.blobs[d] != nil {
		return nil
	}
	if err := createFile(c.s.pathIn("cached", d)); err != nil {
		return disk.Wrap(err)
	}
	c.blobs[d] = &cachedBlob{size: size, used: time.Now(), recorded: time.Now()}
	c.bytes.Add(size)
	return nil
}

// Has reports whether a blob is cached.
func (c *Cache) Has(d digest.Digest) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.blobs[d] != nil
}

// Count returns the number of cached blobs and their bytes.
func (c *Cache) Count() (blobs, bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return int64(len(c.blobs)), c.bytes.Load()
}

// Use notes that a blob was read, if it is cached.
func (c *Cache) Use(d digest.Digest) {
	if c.bytes.Load() == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if b := c.blobs[d]; b != nil {
		if b.used = time.Now(); b.used.Sub(b.recorded) >= useInterval {
			b.recorded = b.used
			_ = os.Chtimes(c.s.pathIn("cached", d), b.used, b.used) // only the order after a restart depends on it
		}
	}
}

// Keep takes a blob out of the cache, so that it stays on the disk, also after a power cut. The blob may have been
// evicted just before.
func (c *Cache) Keep(d digest.Digest) error {
	if !c.Has(d) {
		return nil
	}
	c.moving.Lock()
	defer c.moving.Unlock()
	if err := os.Remove(c.s.pathIn("cached", d)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return disk.Wrap(err)
	}
	if err := c.s.syncPath(c.s.path("cached")); err != nil {
		return err
	}
	c.forget(d)
	return nil
}

// forget removes a blob's mark.
func (c *Cache) forget(d digest.Digest) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if b := c.blobs[d]; b != nil {
		_ = os.Remove(c.s.pathIn("cached", d)) // the next start tries again
		c.bytes.Add(-b.size)
		delete(c.blobs, d)
	}
}

// evict deletes the least recently used blobs while lacks returns true. It frees a sixteenth of the cache more than
// that, since sorting many blobs is slow.
func (c *Cache) evict(lacks func(n int64) bool) {
	total := c.bytes.Load()
	if total == 0 || !lacks(0) {
		return
	}
	for _, d := range c.byLastUse() {
		if !lacks(total / 16) {
			return
		}
		if err := c.evictBlob(d); err != nil && !errors.Is(err, ErrUnknown) {
			c.s.cfg.Logger.Warn("can't delete a cached blob", "digest", d, "err", err)
		}
	}
}

// byLastUse returns the cached blobs, the least recently used first. It sorts without the lock, which reads need.
func (c *Cache) byLastUse() []digest.Digest {
	c.mu.Lock()
	used := make(map[digest.Digest]time.Time, len(c.blobs))
	for d, b := range c.blobs {
		used[d] = b.used
	}
	c.mu.Unlock()
	return slices.SortedFunc(maps.Keys(used), func(a, b digest.Digest) int { return used[a].Compare(used[b]) })
}

func (c *Cache) evictBlob(d digest.Digest) error {
	c.moving.Lock()
	defer c.moving.Unlock()
	size, err := c.s.Stat(d)
	if err != nil || !c.Has(d) {
		return err
	}
	to := c.s.movedPath("removed", d)
	if err := c.s.move(d, size, to); err != nil {
		return err
	}
	return disk.Free(to)
}
