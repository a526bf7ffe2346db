package blobsync

import (
	"context"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/placement"
	"pier/internal/model"
)

// searchPause is how long a search for a blob waits for one group of nodes before it also asks the next group.
const searchPause = 500 * time.Millisecond

// supplier is a place to download a blob from: a peer, the backup in Config.Source, or an upstream registry.
type supplier struct {
	id model.NodeID

	// join allows a peer that lacks the blob to relay its own download of it. A peer that should hold the blob starts
	// that download if necessary.
	join bool
	// refer allows the peer to refer this node to another node instead of sending the blob.
	refer bool
	// near is true if the peer is in this node's zone.
	near bool
	// dedicated gives the request its own connection, instead of the one that all requests to the peer share.
	dedicated bool
}

// suppliers returns the suppliers of a blob in the order in which to try them: the peers as Layout.Sources orders them,
// then the backup, and then the upstream. Suppliers that are down or have failed recently are moved to the end.
func (f *fetcher) suppliers(layout *placement.Layout, b model.Blob) []supplier {
	self := f.peers.ID()
	ahead, rest := layout.Sources(self, b)

	// A holder needs no referral, because the replication chain already spreads the load.
	refer := !layout.Holds(self, b.Digest)

	var all []supplier
	for i, id := range slices.Concat(ahead, rest) {
		all = append(all, supplier{id: id, join: i < len(ahead), refer: refer, near: layout.SameZone(self, id)})
	}
	if f.usesSource(b.Digest) {
		all = append(all, supplier{id: sourceID})
	}
	all = f.withUpstream(layout, b, all)

	var healthy, doubtful []supplier
	for _, src := range all {
		if f.seemsHealthy(layout, src.id) {
			healthy = append(healthy, src)
		} else {
			doubtful = append(doubtful, src)
		}
	}

	return append(healthy, doubtful...)
}

// seemsHealthy reports whether a supplier can be expected to respond.
func (f *fetcher) seemsHealthy(layout *placement.Layout, id model.NodeID) bool {
	switch id {
	case upstreamID:
		return true
	case sourceID:
		return !f.hasFailed(id)
	default:
		return !f.hasFailed(id) && layout.Node(id).Up
	}
}

// markFailed makes downloads prefer other suppliers for the duration of failurePenalty.
func (f *fetcher) markFailed(id model.NodeID) {
	f.failed.Store(id, time.Now().Add(failurePenalty))
}

func (f *fetcher) hasFailed(id model.NodeID) bool {
	until, failed := f.failed.Load(id)
	return failed && time.Now().Before(until.(time.Time))
}

// supplierPlan tracks which suppliers a download has tried, and which it will try next.
type supplierPlan struct {
	queue        []supplier
	tried        []supplier
	searchedZone bool // whether the other nodes of this zone have been asked for the blob

	// origin is the node that the blob was uploaded to. The download switches to it if the first supplier is slow.
	origin supplier
	// minSpeed is the speed in bytes per second that the next supplier must reach, or 0 if any speed will do.
	minSpeed float64
}

// newSupplierPlan returns a plan that tries the suppliers in order.
//
// Each node in a replication chain downloads from the node before it, so one slow node delays all nodes after it. The
// plan therefore sets a minimum speed for the first supplier, unless the origin comes first anyway, or switching to the
// origin would transfer the blob into this zone a second time.
func newSupplierPlan(suppliers []supplier, d *download) *supplierPlan {
	plan := &supplierPlan{queue: suppliers}

	headsChain := func(s supplier) bool { return s.id == d.blob.Origin && s.join && !s.refer }
	i := slices.IndexFunc(suppliers, headsChain)
	if i <= 0 {
		return plan
	}

	leavesZone := suppliers[0].near && !suppliers[i].near
	if !leavesZone {
		plan.origin = suppliers[i]
		plan.minSpeed = float64(d.remaining()) / maxRemainingTime.Seconds()
	}

	return plan
}

// tryNext puts suppliers at the front of the queue.
func (p *supplierPlan) tryNext(suppliers ...supplier) {
	p.queue = slices.Concat(suppliers, p.queue)
}

// bypassSlow switches from a slow supplier to the blob's origin. Unless the origin turns out to be at least twice as
// fast, the download then returns to the slow supplier.
func (p *supplierPlan) bypassSlow(slow supplier, speed float64) {
	if slow == p.origin {
		return
	}

	p.tryNext(p.origin, slow)
	p.minSpeed = 2 * speed
}

// nextSupplier takes the next supplier from the plan's queue, which must not be empty. It also returns the speed that
// the supplier must reach, in bytes per second.
func (f *fetcher) nextSupplier(
	ctx context.Context, layout *placement.Layout, d *download, plan *supplierPlan,
) (src supplier, minSpeed float64) {
	// Before the download first turns to another zone, check whether any other node in this zone has the blob.
	if !plan.queue[0].near && !plan.searchedZone {
		plan.searchedZone = true
		if neighbor, found := f.nearSupplier(ctx, layout, d, plan.tried); found {
			plan.tryNext(neighbor)
			plan.minSpeed = 0
		}
	}

	src = plan.queue[0]
	plan.queue = plan.queue[1:]
	plan.tried = append(plan.tried, src)

	minSpeed = plan.minSpeed
	plan.minSpeed = 0

	return src, minSpeed
}

// nearSupplier searches this node's zone for a node that hasn't been tried yet, and has at least a part of the blob.
func (f *fetcher) nearSupplier(
	ctx context.Context, layout *placement.Layout, d *download, tried []supplier,
) (supplier, bool) {
	self := f.peers.ID()
	if layout.Node(self).Zone == "" || isUnlinked(d.blob) {
		return supplier{}, false
	}

	// When a holder replicates a small blob, the search would cost more than it saves.
	isHolder := layout.Holds(self, d.blob.Digest)
	if isHolder && d.blob.Size < smallBlob {
		return supplier{}, false
	}

	var candidates []model.NodeID
	for _, n := range layout.Nodes() {
		isNeighbor := n.ID != self && layout.SameZone(self, n.ID)
		wasTried := slices.ContainsFunc(tried, func(s supplier) bool { return s.id == n.ID })
		if isNeighbor && !wasTried && f.seemsHealthy(layout, n.ID) {
			candidates = append(candidates, n.ID)
		}
	}

	// Once this download has data, the downloads of other nodes may be reading from it. From then on, accept only nodes
	// with a complete file, so that two downloads can't wait for each other.
	endpoint := "sends"
	if d.partial.Size() > 0 {
		endpoint = "reads"
	}

	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()

	id := f.search(ctx, endpoint, d.blob, candidates)
	return supplier{id: id, join: true, refer: !isHolder, near: true}, id != ""
}

// sendable returns the digests of the blobs that are on this disk or are being downloaded. A download that has no data
// yet doesn't count, because it may be waiting for the very node that is asking.
func (f *fetcher) sendable(blobs []model.Blob) []digest.Digest {
	return digestsOf(blobs, func(b model.Blob) bool {
		f.mu.Lock()
		d := f.downloads[b.Digest]
		f.mu.Unlock()

		isReceiving := d != nil && d.partial.Size() > 0
		return isReceiving || f.store.Has(b.Digest, b.Size)
	})
}

// findFile returns another node that has a blob, as a replica or in its cache, or "" if it finds none. It asks the
// nodes in this zone first, and then those in other zones. Within each group, the blob's holders are asked first.
func (c *cluster) findFile(ctx context.Context, b model.Blob, except []model.NodeID) model.NodeID {
	self := c.peers.ID()
	layout := c.layout()
	holders := layout.Holders(b.Digest)

	var nearHolders, nearOthers, farHolders, farOthers []model.NodeID
	for _, n := range layout.Nodes() {
		if n.ID == self || !n.Up || slices.Contains(except, n.ID) {
			continue
		}

		isNear := layout.SameZone(self, n.ID)
		isHolder := slices.Contains(holders, n.ID)
		switch {
		case isNear && isHolder:
			nearHolders = append(nearHolders, n.ID)
		case isNear:
			nearOthers = append(nearOthers, n.ID)
		case isHolder:
			farHolders = append(farHolders, n.ID)
		default:
			farOthers = append(farOthers, n.ID)
		}
	}

	return c.search(ctx, "reads", b, nearHolders, nearOthers, farHolders, farOthers)
}

// search asks nodes about a blob at an endpoint such as "has", and returns the first node that confirms the blob, or ""
// if none does. It asks all nodes of a group concurrently, and adds the next group when they have all declined, or
// after searchPause.
func (c *cluster) search(ctx context.Context, endpoint string, b model.Blob, groups ...[]model.NodeID) model.NodeID {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	// Each request sends one result: the node's ID if it confirms the blob, and "" otherwise.
	results := make(chan model.NodeID, len(slices.Concat(groups...)))
	ask := func(id model.NodeID) {
		confirmed, err := c.askList(ctx, id, endpoint, []model.Blob{b})
		if err != nil || len(confirmed) == 0 {
			results <- ""
			return
		}
		results <- id
	}

	inFlight := 0
	for i, group := range groups {
		for _, id := range group {
			inFlight++
			go ask(id)
		}

		// For the last group, the channel stays nil, so that the search waits for all requests to end.
		var widenSearch <-chan time.Time
		if i < len(groups)-1 {
			widenSearch = time.After(searchPause)
		}

	waiting:
		for inFlight > 0 {
			select {
			case id := <-results:
				if id != "" {
					return id
				}
				inFlight--
			case <-widenSearch:
				break waiting
			}
		}
	}

	return ""
}
