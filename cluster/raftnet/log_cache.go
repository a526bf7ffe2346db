package raftnet

import (
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"pier/cluster/raftlog"
)

const (
	// cacheSize limits the total size of the cached entries, in bytes.
	cacheSize = 8 << 20
	// entrySize is the approximate number of bytes that an entry takes in memory in addition to its data.
	entrySize = 128
)

// logCache keeps the newest log entries in memory, so that replicating to up-to-date followers doesn't read the disk.
// Raft's own cache limits only the number of entries, and a thousand entries can take 4 GiB.
type logCache struct {
	*raftlog.Store
	refuses atomic.Bool // whether the last call of StoreLogs has failed

	mu     sync.RWMutex
	newest []*raft.Log // the cached entries, with consecutive indexes
	size   int
}

// GetLog reads an entry from the cache or, if it isn't cached, from the underlying store.
func (c *logCache) GetLog(index uint64, entry *raft.Log) error {
	if c.getCached(index, entry) {
		return nil
	}

	return c.Store.GetLog(index, entry)
}

// getCached copies the cached entry at index into entry. It returns false if that entry isn't cached.
func (c *logCache) getCached(index uint64, entry *raft.Log) bool {
	c.mu.RLock()
	defer c.mu.RUnlock()

	if len(c.newest) == 0 || index < c.newest[0].Index {
		return false
	}

	offset := index - c.newest[0].Index
	if offset >= uint64(len(c.newest)) {
		return false
	}

	*entry = *c.newest[offset]
	return true
}

// StoreLog durably appends one entry, and adds it to the cache.
func (c *logCache) StoreLog(entry *raft.Log) error { return c.StoreLogs([]*raft.Log{entry}) }

// StoreLogs durably appends entries and adds them to the cache, from which it evicts the oldest entries as needed.
func (c *logCache) StoreLogs(entries []*raft.Log) error {
	err := c.Store.StoreLogs(entries)
	c.refuses.Store(err != nil)
	if err != nil {
		return err
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	for _, entry := range entries {
		consecutive := len(c.newest) == 0 || entry.Index == c.newest[len(c.newest)-1].Index+1
		if !consecutive {
			c.reset()
		}

		c.newest = append(c.newest, entry)
		c.size += len(entry.Data) + entrySize
	}

	for c.size > cacheSize {
		c.size -= len(c.newest[0].Data) + entrySize
		c.newest[0] = nil
		c.newest = c.newest[1:]
	}

	return nil
}

// DeleteRange empties the cache, and deletes the entries from first to last from the underlying store.
func (c *logCache) DeleteRange(first, last uint64) error {
	c.mu.Lock()
	c.reset()
	c.mu.Unlock()

	return c.Store.DeleteRange(first, last)
}

// reset empties the cache. The caller must hold c.mu.
func (c *logCache) reset() {
	c.newest = nil
	c.size = 0
}
