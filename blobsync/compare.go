package blobsync

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"pier/blobsync/placement"
	"pier/internal/model"
)

// compareAllIntervals is the number of intervals after which all blobs are compared again, even if nothing seems to
// have changed.
const compareAllIntervals = 60

// errPlacementChanged ends a comparison of all blobs that has to start over.
var errPlacementChanged = errors.New("the placement has changed")

// comparison says how far this node has compared its disk with the state. Up to that point, the node has every blob
// that it should hold, unless missingBlobs lists it.
type comparison struct {
	placement string    // the Fingerprint of the layout; empty until all blobs have been compared under it
	since     time.Time // when all blobs had first been compared under this placement
	index     uint64    // the uploads up to this index of the state have been compared
	epoch     uint64    // the start of this node, see model.Node.Epoch, before which no upload has a grace period any more
}

// comparer compares the blobs in the state with those on this disk. Usually it reads only new uploads from the state.
// It reads all blobs after a change of the nodes or the settings, and every compareAllIntervals.
type comparer struct {
	*Sync

	// These fields belong to run.
	nodes    []model.Node
	settings model.Replication
	current  *placement.Layout
	skipped  bool // some blobs may not have been compared

	mu   sync.Mutex
	done comparison
}

func (c *comparer) run(ctx context.Context) {
	tick := time.NewTicker(compareInterval)
	defer tick.Stop()

	for ticks := 0; ; {
		changed := c.index.Changed()
		nodesChanged := c.readLayout()
		c.compareUploads()

		if nodesChanged {
			// Uploads from before a restart or a removal are no longer just on their way.
			c.missing.endGrace()
			c.update(func(done *comparison) { done.epoch = c.current.Node(c.peers.ID()).Epoch })
		}

		if nodesChanged || c.skipped || ticks >= compareAllIntervals {
			ticks = 0
			c.compareAll(ctx)
		}

		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-tick.C:
			ticks++
			c.missing.retryDisplaced(c.current)
		}
	}
}

// readLayout reads the nodes and the settings, and reports whether they have changed.
func (c *comparer) readLayout() bool {
	nodes := withoutLiveness(c.peers.Nodes())
	settings := c.cfg.Replication()
	if c.current != nil && slices.Equal(nodes, c.nodes) && settings == c.settings {
		return false
	}

	c.nodes = nodes
	c.settings = settings
	c.current = placement.New(nodes, settings)

	if c.current.Fingerprint() != c.progress().placement {
		c.update(func(done *comparison) { done.placement = "" })
		c.confirmed.Purge() // former holders may release their replicas now
	}

	return true
}

// compareUploads compares the blobs that were uploaded since the last call.
func (c *comparer) compareUploads() {
	uploads, last, complete := c.index.Uploads(c.progress().index)
	for _, b := range uploads {
		c.compareOne(c.current, b, time.Now())
	}

	c.skipped = c.skipped || !complete
	c.update(func(done *comparison) {
		done.index = last
		if !complete {
			done.placement = ""
		}
	})
}

// compareAll compares every blob of the state.
func (c *comparer) compareAll(ctx context.Context) {
	c.skipped = false
	c.dropUnwantedFetches()

	err := c.eachPage(ctx, func(page []model.Blob) error {
		if c.layout().Fingerprint() != c.current.Fingerprint() {
			return errPlacementChanged
		}

		c.compareUploads() // in a large registry, new uploads must not wait for the last page
		for _, b := range page {
			c.compareOne(c.current, b, overdue())
		}
		return nil
	})
	if errors.Is(err, errPlacementChanged) {
		c.update(func(done *comparison) { done.placement = "" })
	} else if err != nil && ctx.Err() == nil {
		c.cfg.Logger.Error("can't list the blobs in the state", "err", err)
	}

	c.skipped = c.skipped || err != nil
	c.update(func(done *comparison) {
		if !c.skipped && done.placement == "" {
			done.placement = c.current.Fingerprint()
			done.since = time.Now()
		}
	})
}

func (c *comparer) progress() comparison {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.done
}

func (c *comparer) update(change func(*comparison)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change(&c.done)
}

// compareOne notes a blob as missing since the given time if this node should hold it and has no replica. It notes the
// blob as surplus if this node has a replica but shouldn't hold it.
func (s *Sync) compareOne(layout *placement.Layout, b model.Blob, since time.Time) {
	self := s.peers.ID()
	wanted := layout.Holds(self, b.Digest)
	has := s.keepsFile(b)

	if wanted && !has {
		s.missing.add(b, since)
	}

	mayRelease := layout.Settings().Replicas > 0 || layout.IsCache(self)
	if has && !wanted && mayRelease {
		s.surplus.add(b)
	}
}

// overdue returns a time since which a blob counts as missing if it isn't a new upload. The time lies before the grace
// period, so that the status of every version shows the blob at once.
func overdue() time.Time { return time.Now().Add(-2 * model.UploadGrace) }
