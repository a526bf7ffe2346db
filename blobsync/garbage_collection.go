package blobsync

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/store"
	"pier/internal/model"
)

// stateTimeout bounds how long a collection waits for the latest state.
const stateTimeout = 30 * time.Second

// collector removes the files of blobs that no repository has any more.
type collector struct {
	*cluster
	lock chan struct{} // full during a collection

	mu     sync.Mutex
	pinned []digest.Digest // one element for each call of Pin that is in effect
}

// Pin protects a blob's file from garbage collection until unpin is called, which must happen exactly once. Use it
// while a download from an upstream isn't linked to a repository yet.
func (s *Sync) Pin(d digest.Digest) (unpin func()) {
	c := s.collector
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pinned = append(c.pinned, d)

	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		i := slices.Index(c.pinned, d)
		c.pinned = slices.Delete(c.pinned, i, i+1)
	}
}

func (c *collector) isPinned(d digest.Digest) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Contains(c.pinned, d)
}

// run collects every collectInterval until ctx ends, and sixty times as often while the disk is full. If a collection
// frees space, run checks the disk again even sooner, because a client that uploads and deletes can fill it quickly.
func (c *collector) run(ctx context.Context) {
	short := collectInterval / 60
	next, last := time.NewTimer(short), time.Now()
	defer next.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-next.C:
		}
		next.Reset(short)
		usage, err := c.store.Space.Usage()
		if time.Since(last) < collectInterval && err == nil && usage.Fits(store.UploadSpace) {
			latest, cancel := context.WithTimeout(ctx, stateTimeout)
			if c.index.Current(latest) == nil {
				_ = c.discardDamaged(latest) // the next collection tries again
			}
			cancel()
			continue
		}
		last = time.Now()
		freed, err := c.collect(ctx)
		if err != nil && ctx.Err() == nil {
			c.cfg.Logger.Warn("can't remove the files of deleted images now", "err", err)
		}
		if freed > 0 {
			next.Reset(short / 12)
		}
	}
}

// collect moves the files of blobs that no repository has to removed/, and returns their size in bytes. This node may
// not know the latest uploads yet. Therefore it first sets the files aside, then waits for the latest state, and puts
// back the blobs that this state has. A push can't lose a copy that it has counted: it counts only blobs that are
// already in the state, and never counts files that are set aside. Without a majority, collect removes nothing.
func (c *collector) collect(ctx context.Context) (int64, error) {
	select {
	case c.lock <- struct{}{}:
		defer func() { <-c.lock }()
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	unwanted := func(d digest.Digest) bool {
		if c.isPinned(d) { // checked first, because a blob is unpinned after it was linked
			return false
		}
		_, err := c.index.Blob(d)
		return errors.Is(err, ErrUnwanted)
	}
	err := c.store.Aside.Hide(ctx, unwanted)
	latest, cancel := context.WithTimeout(ctx, stateTimeout)
	defer cancel()
	failed := c.index.Current(latest)
	freed, settled := c.store.Aside.Settle(func(d digest.Digest) bool { return failed != nil || !unwanted(d) })
	if failed == nil {
		failed = c.discardDamaged(latest)
	}
	return freed, errors.Join(err, failed, settled)
}

// discardDamaged moves damaged files to removed/ unless needsDamaged keeps them, since a new copy may need their
// space. The caller has waited for the latest state.
func (c *collector) discardDamaged(ctx context.Context) error {
	return c.store.Quarantine.Discard(func(d digest.Digest) bool { return c.needsDamaged(ctx, d) })
}

// needsDamaged reports whether a blob's damaged file has to stay: a repository has the blob, and no other copy was
// found. The disk may return the right bytes later, see missingBlobs.reread.
func (c *collector) needsDamaged(ctx context.Context, d digest.Digest) bool {
	b, err := c.index.Blob(d)
	if err != nil {
		return !errors.Is(err, ErrUnwanted)
	}
	layout := c.layout()
	others := slices.DeleteFunc(layout.Storing(), func(id model.NodeID) bool {
		return id == c.peers.ID() || !layout.Node(id).Up
	})
	return !c.store.HasReplica(d, b.Size) && c.search(ctx, "has", b, others) == ""
}

// Collect removes the files of all blobs that no repository has now, and empties removed/. It returns the size of these
// files in bytes. It returns the error of Index.Current if this node can't get the latest state.
func (s *Sync) Collect(ctx context.Context) (int64, error) {
	if err := s.index.Current(ctx); err != nil { // else this node might not know the latest deletions yet
		return 0, err
	}
	freed, err := s.collector.collect(ctx)
	return freed, errors.Join(err, s.store.Removed.Purge())
}
