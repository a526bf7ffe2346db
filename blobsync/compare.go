package blobsync

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/placement"
	"pier/internal/cache"
	"pier/internal/model"
)

// compareAllIntervals is how often, in multiples of compareInterval, a node checks its disk for all blobs even if
// nothing seems to have changed.
const compareAllIntervals = 60

// errPlacementChanged aborts a comparison of all blobs when the placement changes, so that it can start over.
var errPlacementChanged = errors.New("the placement has changed")

// comparison records how far this node has compared its disk with the replicated state. Up to that point, every blob
// that the node should hold is either on its disk or listed in missingBlobs.
type comparison struct {
	// placement is the fingerprint of the layout under which all blobs were compared, or empty until that is done.
	placement string
	// since is when the first complete comparison under this placement ended.
	since time.Time
	// index is the log index up to which new uploads have been compared.
	index uint64
	// epoch is this node's model.Node.Epoch at the last change of the nodes. Missing blobs that were uploaded before that
	// change count as overdue.
	epoch uint64
	// deferred lists the ranges whose missing blobs aren't listed yet. While there are any, placement is empty.
	deferred []deferredRange
}

// comparer compares the blobs in the replicated state with those on this disk, to find missing and surplus replicas. It
// usually looks only at new uploads. It looks at all blobs after the placement has changed, once an hour, and for a
// requested scrub.
type comparer struct {
	*cluster
	fetches   *fetcher
	missing   *missingBlobs
	surplus   *surplusBlobs
	confirmed cache.LRU[confirmation, time.Time] // see Sync.confirmed

	// requests carries the calls of compareNow. Each channel is closed once all blobs have been compared.
	requests chan chan struct{}

	// Only the goroutine that executes run uses these fields.
	nodes    []model.Node
	settings model.Replication
	mode     model.BucketMode
	current  *placement.Layout
	skipped  bool // whether blobs may have been missed, so that all must be compared again

	mu   sync.Mutex
	done comparison
}

// run compares the disk with the replicated state whenever the state changes, until ctx ends.
func (c *comparer) run(ctx context.Context) {
	tick := time.NewTicker(compareInterval)
	defer tick.Stop()

	var requested chan struct{}
	ticks := 0
	for {
		changed := c.index.Changed()
		nodesChanged := c.readLayout()
		c.compareUploads()

		if nodesChanged {
			// After a node has restarted or been removed, earlier uploads can no longer be assumed to be on their way.
			c.missing.endGrace()
			c.update(func(done *comparison) { done.epoch = c.current.Node(c.peers.ID()).Epoch })

			// A node that has restarted may have lost or gained replicas, or free space.
			c.missing.recheckDisplaced()
			c.surplus.retryAll()
			c.fetches.dropUnwanted()
		}

		if c.skipped || ticks >= compareAllIntervals {
			ticks = 0
			c.compareAll(ctx)
		}

		if requested != nil && !c.skipped {
			close(requested)
			requested = nil
		}

		c.queueDeferred(ctx)

		select {
		case <-ctx.Done():
			return
		case requested = <-c.requests:
			c.skipped = true
		case <-changed:
		case <-c.missing.drained:
		case <-tick.C:
			ticks++
			c.missing.retryDisplaced(c.current)
		}
	}
}

// compareNow makes run compare all blobs, and waits until it has done so or ctx ends. Calls must not overlap.
func (c *comparer) compareNow(ctx context.Context) {
	compared := make(chan struct{})

	select {
	case c.requests <- compared:
	case <-ctx.Done():
	}

	select {
	case <-compared:
	case <-ctx.Done():
	}
}

// readLayout reads the nodes and the settings, and reports whether they have changed. If the change affects which
// blobs this node should hold or release, readLayout also schedules a comparison of all blobs.
func (c *comparer) readLayout() bool {
	nodes := withoutLiveness(c.peers.Nodes())
	settings := c.cfg.Replication()
	mode := c.cfg.Bucket.Mode()
	if c.current != nil && slices.Equal(nodes, c.nodes) && settings == c.settings && mode == c.mode {
		return false
	}

	changesDuties := (mode == model.BucketLeaving) != (c.mode == model.BucketLeaving)
	previous := c.current
	c.mode = mode
	c.nodes = nodes
	c.settings = settings
	c.current = placement.New(nodes, settings)

	if previous == nil || c.current.Fingerprint() != previous.Fingerprint() || changesDuties {
		c.skipped = true
		c.update(func(done *comparison) { done.placement = "" })
		c.confirmed.Purge() // Former holders may now release the replicas that they have confirmed.
	} else if c.mayRelease(c.current) != c.mayRelease(previous) {
		c.skipped = true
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

// compareAll checks this disk for every blob in the replicated state.
func (c *comparer) compareAll(ctx context.Context) {
	c.skipped = false
	c.fetches.dropUnwanted()
	c.update(func(done *comparison) { done.deferred = nil })

	var after digest.Digest
	err := c.eachPage(ctx, func(page []model.Blob) error {
		if c.layout().Fingerprint() != c.current.Fingerprint() {
			return errPlacementChanged
		}

		// A full comparison takes long in a large registry, and new uploads must not wait for it.
		c.compareUploads()

		c.comparePage(after, page)
		after = page[len(page)-1].Digest

		return nil
	})
	if errors.Is(err, errPlacementChanged) {
		c.update(func(done *comparison) { done.placement = "" })
	} else if err != nil && ctx.Err() == nil {
		c.cfg.Logger.Error("can't list the blobs in the state", "err", err)
	}

	c.skipped = c.skipped || err != nil
	c.confirmIfComplete()
}

// confirmIfComplete lets a census rely on the list of missing blobs, unless some blobs were skipped or deferred.
func (c *comparer) confirmIfComplete() {
	c.update(func(done *comparison) {
		if !c.skipped && len(done.deferred) == 0 && done.placement == "" {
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

// compareOne records a blob as missing since the given time if this node should hold the blob but has no replica. It
// records the blob as surplus if this node has a replica but shouldn't hold it.
func (c *comparer) compareOne(layout *placement.Layout, b model.Blob, since time.Time) {
	wanted := c.mustKeep(layout, b)
	has := c.keepsFile(b)

	if wanted && !has {
		c.missing.add(b, since)
	}

	if has && !wanted && (c.mayRelease(layout) || c.objectState(b).RelievesHolders()) {
		c.surplus.add(b)
	}
}

// mayRelease reports whether this node gives up the replicas that it shouldn't hold.
func (c *comparer) mayRelease(layout *placement.Layout) bool {
	return layout.Settings().Replicas > 0 || layout.IsCache(c.peers.ID())
}

// overdue returns the "missing since" time for a blob that isn't a new upload. The time is backdated beyond the grace
// period for uploads, so that the cluster's status reports the blob at once.
func overdue() time.Time { return time.Now().Add(-2 * model.UploadGrace) }
