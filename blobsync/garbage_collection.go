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
	"pier/internal/outcome"
)

const (
	// stateTimeout limits how long garbage collection waits for this node to have the latest replicated state.
	stateTimeout = 30 * time.Second

	// diskCheckInterval is how often the collector checks whether a full disk calls for an early garbage collection.
	diskCheckInterval = time.Minute

	// diskRecheckDelay replaces diskCheckInterval after a garbage collection has freed space, because a client that
	// keeps uploading and deleting can fill the disk again quickly.
	diskRecheckDelay = 5 * time.Second
)

// These are special values for the log index that Sync.CollectSince takes.
const (
	// AllFiles selects all garbage, including files that the state has never listed.
	AllFiles = 0
	// AllRemovals selects every blob that has ever left the state.
	AllRemovals = 1
)

// collector is the garbage collector for this node's disk. It removes the files of blobs that no repository references.
type collector struct {
	*cluster
	lock chan struct{} // holds a token while a garbage collection runs

	// collected is the log index up to which the files of all removed blobs were collected. It is guarded by lock.
	collected uint64

	mu     sync.Mutex
	pinned []digest.Digest // has one element for each call of Pin that is still in effect
}

// Pin protects a blob's file from garbage collection until unpin is called. The caller must call unpin exactly once.
// Use Pin for a blob that is being downloaded from an upstream and isn't linked to a repository yet.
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

// run collects garbage every Config.CollectInterval, and more often while the disk is full, until ctx ends.
func (c *collector) run(ctx context.Context) {
	checkInterval := min(diskCheckInterval, c.cfg.CollectInterval)
	timer := time.NewTimer(checkInterval)
	defer timer.Stop()

	lastCollection := time.Now()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		}
		timer.Reset(checkInterval)

		usage, err := c.store.Space.Usage()
		hasSpace := err == nil && usage.Fits(store.UploadSpace)
		if hasSpace && time.Since(lastCollection) < c.cfg.CollectInterval {
			c.cleanQuarantine(ctx)
			continue
		}

		lastCollection = time.Now()
		freed, err := c.collect(ctx, AllFiles)
		c.cfg.Outcomes.Job(outcome.FileCleanup, err)

		if err != nil && ctx.Err() == nil {
			c.cfg.Logger.Warn("can't remove the files of deleted images now", "err", err)
		}

		if freed > 0 {
			timer.Reset(diskRecheckDelay)
		}
	}
}

// cleanQuarantine discards unneeded damaged files between garbage collections. It ignores errors, because the next
// garbage collection tries again and reports them.
func (c *collector) cleanQuarantine(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, stateTimeout)
	defer cancel()

	if err := c.cfg.WaitChecked(ctx); err != nil {
		return
	}
	if err := c.index.Current(ctx); err != nil {
		return
	}

	_ = c.discardDamaged(ctx)
}

// collect moves the files of unreferenced blobs to removed/, and returns their total size in bytes. See
// Sync.CollectSince for the meaning of since.
//
// This node's state may not include the latest uploads yet. So collect first hides the files, then waits for the latest
// state, and finally restores the blobs that this state references. A push can't lose a replica that it has counted,
// because it counts only blobs that are already in the state, and never counts hidden files.
func (c *collector) collect(ctx context.Context, since uint64) (int64, error) {
	if err := c.cfg.WaitChecked(ctx); err != nil {
		return 0, err
	}

	select {
	case c.lock <- struct{}{}:
		defer func() { <-c.lock }()
	case <-ctx.Done():
		return 0, ctx.Err()
	}

	// Even if hiding fails, it may have hidden some files, which Settle must still restore or remove.
	covered, hideErr := c.hideGarbage(ctx, since)

	ctx, cancel := context.WithTimeout(ctx, stateTimeout)
	defer cancel()

	// Without the latest state, as when the cluster has no majority, all files are restored.
	if stateErr := c.index.Current(ctx); stateErr != nil {
		_, settleErr := c.store.Aside.Settle(func(digest.Digest) bool { return true })
		return 0, errors.Join(hideErr, stateErr, settleErr)
	}

	freed, settleErr := c.store.Aside.Settle(func(d digest.Digest) bool { return !c.isGarbage(d) })
	discardErr := c.discardDamaged(ctx)

	if hideErr == nil && settleErr == nil {
		c.collected = covered
	}

	return freed, errors.Join(hideErr, discardErr, settleErr)
}

// hideGarbage hides at least the files of the blobs that have left the state after the log index since, and returns the
// next value of c.collected. It walks all files if since is AllFiles, or if the state can't name those blobs.
func (c *collector) hideGarbage(ctx context.Context, since uint64) (uint64, error) {
	removed, last, complete := c.index.Removals(c.collected)
	covered := last

	// After a restart or a snapshot, the list has a gap. The gap remains until a caller needs the blobs in it.
	if !complete {
		removed, _, complete = c.index.Removals(since)
		covered = c.collected
	}

	if since == AllFiles || !complete {
		return last, c.hideUnlisted(ctx)
	}

	return covered, c.store.Aside.Hide(ctx, removed, c.isGarbage)
}

// hideUnlisted hides all files that the state doesn't list. Before the first one, it has the state checked again,
// because a damaged record makes its blob look unlisted too.
func (c *collector) hideUnlisted(ctx context.Context) error {
	unlisted, findErr := c.store.Aside.Find(ctx, c.isGarbage)
	if len(unlisted) == 0 {
		return findErr
	}

	if err := c.cfg.VerifyState(ctx); err != nil {
		return errors.Join(findErr, err)
	}

	// Learn of the latest uploads, because hiding one would hold up its push. Safety doesn't depend on this step, so it
	// waits only briefly, and collect reports a failure when it catches up again.
	bounded, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_ = c.index.Current(bounded)

	hideErr := c.store.Aside.Hide(ctx, unlisted, c.isGarbage)
	return errors.Join(findErr, hideErr)
}

// isGarbage reports whether a blob is neither pinned nor referenced in this node's copy of the replicated state.
func (c *collector) isGarbage(d digest.Digest) bool {
	// Check the pin first. Otherwise, a blob that is linked and then unpinned between the two checks would look unused.
	if c.isPinned(d) {
		return false
	}

	_, err := c.index.Blob(d)
	return errors.Is(err, ErrUnwanted)
}

// discardDamaged moves the quarantined files that are no longer needed to removed/, because a new replica may need
// their space. The caller must have waited for the latest state.
func (c *collector) discardDamaged(ctx context.Context) error {
	return c.store.Quarantine.Discard(func(d digest.Digest) bool { return c.needsDamaged(ctx, d) })
}

// needsDamaged reports whether a blob's quarantined file must be kept, because a repository references the blob and no
// other replica can be found. The disk may still return the right data later; see missingBlobs.reread.
func (c *collector) needsDamaged(ctx context.Context, d digest.Digest) bool {
	b, err := c.index.Blob(d)
	if err != nil {
		return !errors.Is(err, ErrUnwanted)
	}
	if c.store.HasReplica(d, b.Size) || c.objectState(b).ReplacesReplicas() {
		return false
	}

	layout := c.layout()
	others := slices.DeleteFunc(layout.Storing(), func(id model.NodeID) bool {
		return id == c.peers.ID() || !layout.Node(id).Up
	})

	return c.search(ctx, "has", b, others) == ""
}

// Collect runs garbage collection on this node now, and permanently deletes all removed files. It returns the total
// size in bytes of the unreferenced blobs that it found. It fails with the error of Index.Current if this node can't
// get the latest state, and also if a file can't be moved or deleted.
func (s *Sync) Collect(ctx context.Context) (int64, error) { return s.CollectSince(ctx, AllFiles) }

// CollectSince is like Collect, and fails in the same cases, but is only certain to find the blobs that have left the
// state after the log index since. In return, it usually doesn't walk all files. See also AllFiles and AllRemovals.
func (s *Sync) CollectSince(ctx context.Context, since uint64) (int64, error) {
	// Catch up first, so that the garbage collection includes the latest deletions.
	if err := s.index.Current(ctx); err != nil {
		return 0, err
	}

	freed, err := s.collector.collect(ctx, since)
	if stateErr := s.cfg.WaitChecked(ctx); stateErr != nil {
		return 0, stateErr // The files in removed/ may be there by mistake.
	}

	return freed, errors.Join(err, s.store.Removed.Purge())
}
