package blobsync

import (
	"context"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// defaultQueueLimit is how many blobs may wait for their first download before a comparison only counts further missing
// blobs. It bounds the memory of a node that joins a large registry.
const defaultQueueLimit = 30_000

// deferredRange is a page of the state whose missing blobs were counted, but didn't fit in the queue. The page is
// compared again when the queue has space.
type deferredRange struct {
	after, last  digest.Digest // the range excludes after, and includes last
	blobs, bytes int64         // the number and the total size of the missing blobs that aren't listed
	since        time.Time     // when these blobs began to count as missing
}

// comparePage compares a page of blobs that follows the digest after, and defers those that don't fit in the queue.
func (c *comparer) comparePage(after digest.Digest, page []model.Blob) {
	deferred := deferredRange{after: after, last: page[len(page)-1].Digest, since: overdue()}

	for _, b := range page {
		if c.missing.canList(b.Digest) || !c.mustKeep(c.current, b) {
			c.compareOne(c.current, b, deferred.since)
		} else if !c.keepsFile(b) {
			deferred.blobs++
			deferred.bytes += b.Size
		}
	}

	if deferred.blobs > 0 {
		c.update(func(done *comparison) {
			done.placement = ""
			done.deferred = append(done.deferred, deferred)
		})
	}
}

// queueDeferred queues the missing blobs of deferred ranges until the queue is full.
func (c *comparer) queueDeferred(ctx context.Context) {
	for _, deferred := range c.progress().deferred {
		if ctx.Err() != nil || c.missing.isFull() {
			return
		}

		if err := c.compareRange(deferred); err != nil {
			c.cfg.Logger.Error("can't list the blobs in the state", "err", err)
			return
		}

		c.update(func(done *comparison) { done.deferred = done.deferred[1:] })
		c.confirmIfComplete()
	}
}

// compareRange compares all blobs in a range, which may have grown beyond one page since it was deferred.
func (c *comparer) compareRange(deferred deferredRange) error {
	after := deferred.after

	for after < deferred.last {
		page, more, err := c.index.Blobs(after, pageSize)
		if err != nil {
			return err
		}

		for _, b := range page {
			if b.Digest > deferred.last {
				return nil
			}

			c.compareOne(c.current, b, deferred.since)
			after = b.Digest
		}

		if !more {
			break
		}
	}

	return nil
}

// countDeferred adds the missing blobs that aren't listed yet to stats.
func (c *comparer) countDeferred(stats *Stats) {
	for _, deferred := range c.progress().deferred {
		stats.Missing += deferred.blobs
		stats.MissingBytes += deferred.bytes
		stats.OldestMissing = max(stats.OldestMissing, time.Since(deferred.since))
	}
}

// isFull reports whether the queue has reached its limit. Retries don't count, because blobs that can't be downloaded
// would otherwise keep all others out.
func (m *missingBlobs) isFull() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.untried >= m.queueLimit
}

// canList reports whether a blob is already listed, or the queue has space for it.
func (m *missingBlobs) canList(d digest.Digest) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.untried < m.queueLimit || m.all[d] != nil
}
