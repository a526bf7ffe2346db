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
	"pier/internal/model"
)

// useInterval is the shortest time between two updates of a cached blob's last-use time on disk.
const useInterval = 10 * time.Minute

// Cache tracks the blobs that are on this disk although the node doesn't have to keep them. They are read like other
// blobs, but never count as replicas, and the least recently used ones are evicted when their space is needed.
//
// Each cached blob has an empty marker file in cached/, whose modification time is the blob's last use. A Cache is safe
// for concurrent use.
type Cache struct {
	s      *files
	bytes  atomic.Int64
	origin atomic.Pointer[Origin]

	mu    sync.Mutex
	blobs map[digest.Digest]*cachedBlob

	// moving keeps an eviction and a call of Keep from overlapping. It is separate from mu, so that readers don't wait
	// for their disk operations.
	moving sync.Mutex
}

// Origin knows whether evicted blobs could be fetched again. blobsync.Bucket documents the methods.
type Origin interface {
	HoldsCache() bool
	ObjectState(digest.Digest) model.ObjectState
}

// Guard makes the cache keep the blobs that origin may have lost.
func (c *Cache) Guard(origin Origin) { c.origin.Store(&origin) }

// evictableBytes returns the size of the cache, or 0 while nothing may be evicted.
func (c *Cache) evictableBytes() int64 {
	total := c.bytes.Load()
	if origin := c.origin.Load(); total > 0 && origin != nil && (*origin).HoldsCache() {
		return 0
	}
	return total
}

type cachedBlob struct {
	size     int64
	used     time.Time // when the blob was last read
	recorded time.Time // the last-use time stored in the marker file
}

// load reads the markers in cached/, and removes those of blobs that no longer exist.
func (c *Cache) load() error {
	c.blobs = make(map[digest.Digest]*cachedBlob)

	markers, err := c.s.list("cached")
	for path, d := range markers {
		size, blobErr := c.s.Stat(d)
		marker, markerErr := os.Lstat(path)
		if blobErr != nil || markerErr != nil {
			_ = os.Remove(path) // If this fails, it is retried at the next startup.
			continue
		}

		c.blobs[d] = &cachedBlob{size: size, used: marker.ModTime(), recorded: marker.ModTime()}
		c.bytes.Add(size)
	}

	return err
}

// Add marks a blob of size bytes as cached, which allows its eviction. It fails if the marker file can't be created.
// The marker isn't fsynced, because losing it only makes the node keep the blob for longer.
func (c *Cache) Add(d digest.Digest, size int64) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.add(d, size)
}

// Expect marks a blob as cached before it is stored, so that it doesn't count as a replica even for a moment. If
// storing the blob then fails, call Keep to remove the marker.
//
// Expect does nothing if the blob already exists, because a push may have counted that file as a replica. Expect fails
// if the marker file can't be created.
func (c *Cache) Expect(d digest.Digest, size int64) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if !c.s.isMissing(d) {
		return nil
	}

	return c.add(d, size)
}

// add marks a blob as cached. The caller must hold c.mu.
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

// Has reports whether a blob is marked as cached.
func (c *Cache) Has(d digest.Digest) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.blobs[d] != nil
}

// Count returns the number of cached blobs and their total size in bytes.
func (c *Cache) Count() (blobs, bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return int64(len(c.blobs)), c.bytes.Load()
}

// Use records that a blob was just read, which postpones its eviction. It does nothing if the blob isn't cached.
func (c *Cache) Use(d digest.Digest) {
	if c.bytes.Load() == 0 {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	b := c.blobs[d]
	if b == nil {
		return
	}

	b.used = time.Now()
	if b.used.Sub(b.recorded) < useInterval {
		return
	}

	// A failure is harmless, because the marker's time affects only the order of evictions after a restart.
	_ = os.Chtimes(c.s.pathIn("cached", d), b.used, b.used)
	b.recorded = b.used
}

// Keep protects a blob from eviction by durably removing its marker file from cached/. Keep fails if the removal or its
// fsync fails. Success doesn't prove that the blob exists, because it may have been evicted just before the call.
func (c *Cache) Keep(d digest.Digest) error {
	if !c.Has(d) {
		return nil
	}

	c.moving.Lock()
	defer c.moving.Unlock()

	err := os.Remove(c.s.pathIn("cached", d))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return disk.Wrap(err)
	}

	if err := c.s.syncPath(c.s.path("cached")); err != nil {
		return err
	}

	c.forget(d)
	return nil
}

// forget removes a blob's marker from memory and from the disk, without an fsync.
func (c *Cache) forget(d digest.Digest) {
	c.mu.Lock()
	defer c.mu.Unlock()

	b := c.blobs[d]
	if b == nil {
		return
	}

	_ = os.Remove(c.s.pathIn("cached", d)) // If this fails, it is retried at the next startup.
	c.bytes.Add(-b.size)
	delete(c.blobs, d)
}

// evict deletes the least recently used blobs for as long as lacks reports a shortage of space. Sorting many blobs is
// slow, so evict frees an extra sixteenth of the cache to put off the next eviction.
func (c *Cache) evict(lacks func(n int64) bool) {
	total := c.evictableBytes()
	if total == 0 || !lacks(0) {
		return
	}

	for _, d := range c.byLastUse() {
		if !lacks(total / 16) {
			return
		}

		if origin := c.origin.Load(); origin != nil && (*origin).ObjectState(d).IsDoubted() {
			continue
		}

		err := c.evictBlob(d)
		if err != nil && !errors.Is(err, ErrUnknown) {
			c.s.cfg.Logger.Warn("can't delete a cached blob", "digest", d, "err", err)
		}
	}
}

// byLastUse returns the cached blobs, least recently used first. It sorts a snapshot, so as not to block readers.
func (c *Cache) byLastUse() []digest.Digest {
	c.mu.Lock()
	used := make(map[digest.Digest]time.Time, len(c.blobs))
	for d, b := range c.blobs {
		used[d] = b.used
	}
	c.mu.Unlock()

	return slices.SortedFunc(maps.Keys(used), func(a, b digest.Digest) int { return used[a].Compare(used[b]) })
}

// evictBlob deletes a blob's file, unless Keep has taken the blob out of the cache in the meantime.
func (c *Cache) evictBlob(d digest.Digest) error {
	c.moving.Lock()
	defer c.moving.Unlock()

	size, err := c.s.Stat(d)
	if err != nil {
		return err
	}
	if !c.Has(d) {
		return nil
	}

	removed := c.s.movedPath("removed", d)
	if err := c.s.move(d, size, removed); err != nil {
		return err
	}

	return disk.Free(removed)
}
