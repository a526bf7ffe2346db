package blobsync

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/placement"
	"pier/internal/model"
	"pier/internal/peerstats"
)

const (
	// A download leaves a supplier that is slowdownFactor times slower than another one usually is. It stays, however,
	// while the supplier sends at least goodSpeed bytes per second, and is going to finish within maxRemainingTime.
	slowdownFactor   = 4
	goodSpeed        = 1 << 20
	maxRemainingTime = 5 * time.Second

	// maxDoublings is how often a hedge delay is doubled at most. It then exceeds every timeout.
	maxDoublings = 8

	// zoneDelay replaces the hedge delay if the next supplier is in another zone. A peer in this zone may be waiting on a
	// slow link between zones, which this node would have to use too.
	zoneDelay = 8 * time.Second
	// referralDelay replaces the hedge delay after a referral. If readers were quick to return to the node that has
	// referred them, they would overload it.
	referralDelay = 2 * time.Second
)

// supplierKind distinguishes peers from the suppliers outside the cluster. Its values name the latter in messages.
type supplierKind string

const (
	peerSupplier     supplierKind = ""
	bucketSupplier   supplierKind = "the bucket"
	backupSupplier   supplierKind = "blob-source" // Config.Source, which is named after its flag
	upstreamSupplier supplierKind = "the upstream"
)

// supplier is a place to download a blob from.
type supplier struct {
	kind supplierKind
	id   model.NodeID // empty unless the supplier is a peer

	// join allows a peer that lacks the blob to relay its own download of it. A peer that should hold the blob starts
	// that download if necessary.
	join bool
	// refer allows the peer to refer this node to another node instead of sending the blob.
	refer bool
	// referred is true if another node has named this peer, in order to spread the load of a popular blob.
	referred bool
	// near is true if the peer is in this node's zone.
	near bool
	// dedicated gives the request its own connection, instead of the one that all requests to the peer share.
	dedicated bool
	// pace is the progress that the peer must make, because another supplier could take its place.
	pace pace
}

// name identifies the supplier in errors and in the log.
func (s supplier) name() string { return cmp.Or(string(s.id), string(s.kind)) }

// suppliers returns the suppliers of a blob in the order in which to try them: the peers as Layout.Sources orders them,
// then the bucket, the backup, and the upstream. Suppliers that aren't preferred are moved to the end, and so are
// those that are much farther away than a peer earlier in the blob's chain.
func (f *fetcher) suppliers(layout *placement.Layout, b model.Blob) []supplier {
	self := f.peers.ID()
	ahead, rest := layout.Sources(self, b)

	// A holder needs no referral, because the replication chain already spreads the load.
	refer := !layout.Holds(self, b.Digest)

	var all []supplier
	for i, id := range slices.Concat(ahead, rest) {
		all = append(all, supplier{id: id, join: i < len(ahead), refer: refer, near: layout.SameZone(self, id)})
	}
	if f.objectState(b).Status != model.NoObject {
		all = append(all, supplier{kind: bucketSupplier})
	}
	if f.usesSource(b.Digest) {
		all = append(all, supplier{kind: backupSupplier})
	}
	all = f.withUpstream(layout, b, all)

	nearest := f.distanceTo(1, slices.DeleteFunc(ahead, func(id model.NodeID) bool { return !f.isPreferred(layout, id) }))

	var preferred, doubtful []supplier
	for _, src := range all {
		if f.prefers(layout, src) && !(src.join && f.isFar(src.id, nearest)) {
			preferred = append(preferred, src)
		} else {
			doubtful = append(doubtful, src)
		}
	}

	return append(preferred, doubtful...)
}

// isPreferred reports whether a peer is usable, and hasn't recently disappointed a download.
func (c *cluster) isPreferred(layout *placement.Layout, id model.NodeID) bool {
	return !c.cfg.PeerStats.Of(id).Avoided && c.cfg.PeerStats.Usable(layout.Node(id))
}

// prefers is like isPreferred, for any kind of supplier.
func (f *fetcher) prefers(layout *placement.Layout, src supplier) bool {
	switch src.kind {
	case peerSupplier:
		return f.isPreferred(layout, src.id)
	case backupSupplier:
		return !f.backupPenalty.Active()
	default:
		return true
	}
}

// avoid makes downloads prefer other suppliers for a while. The bucket and the upstream always keep their places.
func (f *fetcher) avoid(src supplier) {
	switch src.kind {
	case peerSupplier:
		f.cfg.PeerStats.Avoid(src.id)
	case backupSupplier:
		f.backupPenalty.Impose()
	}
}

// distanceTo returns the round-trip time within which this node reaches n of the peers, or 0 if that time is unknown.
func (c *cluster) distanceTo(n int, peers []model.NodeID) time.Duration {
	var distances []time.Duration
	for _, id := range peers {
		if distance := c.cfg.PeerStats.Of(id).Distance; distance > 0 {
			distances = append(distances, distance)
		}
	}

	if n < 1 || n > len(distances) {
		return 0
	}

	slices.Sort(distances)
	return distances[n-1]
}

// isFar reports whether a peer is known to be much farther away than a result of distanceTo.
func (c *cluster) isFar(id model.NodeID, distance time.Duration) bool {
	return distance > 0 && peerstats.IsMuchFarther(c.cfg.PeerStats.Of(id).Distance, distance)
}

// supplierPlan tracks which suppliers a download has tried, and which it will try next.
type supplierPlan struct {
	queue        []supplier
	tried        []supplier
	left         []supplier // has an entry for each time that the download has left a slow supplier
	searchedZone bool       // whether the other nodes of this zone have been asked for the blob

	// fallback is the position in queue of the supplier that would replace the current one, if that one has a pace.
	fallback int
}

// tryNext puts suppliers at the front of the queue.
func (p *supplierPlan) tryNext(suppliers ...supplier) {
	p.queue = slices.Concat(suppliers, p.queue)
}

// leave switches from a slow supplier to the fallback. The download returns if the fallback does no better.
func (p *supplierPlan) leave(slow supplier) {
	fallback := p.queue[p.fallback]
	p.queue = slices.Delete(p.queue, p.fallback, p.fallback+1)

	p.tryNext(fallback, slow)
	p.left = append(p.left, slow)
}

// nextSupplier takes the next supplier from the plan's queue, which must not be empty, and sets its pace.
func (f *fetcher) nextSupplier(
	ctx context.Context, layout *placement.Layout, d *download, plan *supplierPlan,
) supplier {
	// Before the download first turns to another zone, check whether any other node in this zone has the blob.
	if !plan.queue[0].near && !plan.searchedZone {
		plan.searchedZone = true
		if neighbor, found := f.nearSupplier(ctx, layout, d, plan.tried); found {
			plan.tryNext(neighbor)
		}
	}

	src := plan.queue[0]
	plan.queue = plan.queue[1:]
	plan.tried = append(plan.tried, src)

	// A supplier is left only for one that is usable, and is likely to have the blob. The backup is a last resort.
	plan.fallback = slices.IndexFunc(plan.queue, func(other supplier) bool {
		if other.kind != peerSupplier {
			return other.kind == bucketSupplier || (other.kind == upstreamSupplier && isUnlinked(d.blob))
		}

		isLikely := other.join || layout.Holds(other.id, d.blob.Digest)
		return isLikely && other.id != src.id && f.cfg.PeerStats.Usable(layout.Node(other.id))
	})

	src.pace = pace{}
	if plan.fallback >= 0 {
		src.pace = f.paceOf(d, src, plan.queue[plan.fallback])

		// The delay doubles with each switch, so that a download settles if all suppliers are slow.
		src.pace.delay <<= min(len(plan.left), maxDoublings)
	}

	return src
}

// paceOf returns the progress that a supplier must make to be preferred to the fallback.
func (f *fetcher) paceOf(d *download, src, fallback supplier) pace {
	// Any peer would have to wait for the same upstream or bucket, so only an unusable one is worth leaving.
	if isUnlinked(d.blob) || (d.isCold && src.join) {
		return pace{delay: idleTimeout}
	}
	if src.near && !fallback.near {
		return pace{delay: zoneDelay}
	}
	if src.referred {
		return pace{delay: referralDelay}
	}

	var other peerstats.Peer
	if fallback.kind == peerSupplier {
		other = f.cfg.PeerStats.Of(fallback.id)
	}

	required := pace{delay: other.HedgeDelay(), speed: goodSpeed}
	if other.Speed > 0 {
		toFinishSoon := float64(d.remaining()) / maxRemainingTime.Seconds()
		required.speed = min(max(goodSpeed, toFinishSoon), other.Speed/slowdownFactor)
	}

	return required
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
		if isNeighbor && !wasTried && f.isPreferred(layout, n.ID) {
			candidates = append(candidates, n.ID)
		}
	}

	// Once this download has data, the downloads of other nodes may be reading from it. From then on, accept only nodes
	// with a complete file, so that two downloads can't wait for each other.
	endpoint := "sends"
	if d.partial.Size() > 0 {
		endpoint = "reads"
	}

	ctx, cancel := context.WithTimeout(ctx, 2*peerstats.MinHedgeDelay)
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
// Nodes that aren't preferred are asked last.
func (c *cluster) findFile(ctx context.Context, b model.Blob, except []model.NodeID) model.NodeID {
	self := c.peers.ID()
	layout := c.layout()
	holders := layout.Holders(b.Digest)

	var nearHolders, nearOthers, farHolders, farOthers, doubtful []model.NodeID
	for _, n := range layout.Nodes() {
		if n.ID == self || !n.Up || slices.Contains(except, n.ID) {
			continue
		}

		isNear := layout.SameZone(self, n.ID)
		isHolder := slices.Contains(holders, n.ID)
		switch {
		case !c.isPreferred(layout, n.ID):
			doubtful = append(doubtful, n.ID)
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

	return c.search(ctx, "reads", b, nearHolders, nearOthers, farHolders, farOthers, doubtful)
}

// search asks nodes about a blob at an endpoint such as "has", and returns the first node that confirms the blob, or ""
// if none does. It asks all nodes of a group concurrently, and adds the next group when they have all declined, or
// after the hedge delay.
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
		var delay time.Duration
		for _, id := range group {
			delay = max(delay, c.cfg.PeerStats.Of(id).HedgeDelay())
			inFlight++
			go ask(id)
		}

		// For the last group, the channel stays nil, so that the search waits for all requests to end.
		var widenSearch <-chan time.Time
		if i < len(groups)-1 {
			widenSearch = time.After(delay)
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
