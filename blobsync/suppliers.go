package blobsync

import (
	"context"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/placement"
	"pier/internal/model"
)

// searchPause is how long a search waits for a group of nodes before it also asks the next group.
const searchPause = 500 * time.Millisecond

// supplier is a peer to read from, the Source, or the upstream.
type supplier struct {
	id        model.NodeID
	join      bool // a peer that lacks the blob may send it from its download; a holder may begin that download
	refer     bool // the peer may refer this node to another one
	near      bool // the peer is in this node's zone
	dedicated bool // the request gets its own connection
}

// suppliers lists the peers to try, in the order of Layout.Sources. Peers that are down or failed lately come last.
func (f *fetcher) suppliers(layout *placement.Layout, b model.Blob) []supplier {
	self := f.peers.ID()
	ahead, rest := layout.Sources(self, b)
	refer := !layout.Holds(self, b.Digest) // holders have their chain
	var all, last []supplier
	for i, id := range slices.Concat(ahead, rest) {
		all = append(all, supplier{id: id, join: i < len(ahead), refer: refer, near: layout.SameZone(self, id)})
	}
	if f.usesSource(b.Digest) {
		all = append(all, supplier{id: sourceID})
	}
	all = slices.DeleteFunc(f.withUpstream(layout, b, all), func(src supplier) bool {
		if src.id == upstreamID || !f.hasFailed(src.id) && (src.id == sourceID || layout.Node(src.id).Up) {
			return false
		}
		last = append(last, src)
		return true
	})
	return append(all, last...)
}

func (f *fetcher) hasFailed(id model.NodeID) bool {
	until, failed := f.failed.Load(id)
	return failed && time.Now().Before(until.(time.Time))
}

// nearSupplier returns a node of this zone that has bytes of a blob, but wasn't tried yet. A holder doesn't search for
// a small blob, since asking would cost more than it saves.
func (f *fetcher) nearSupplier(
	ctx context.Context, layout *placement.Layout, d *download, tried []supplier,
) (supplier, bool) {
	self, b := f.peers.ID(), d.blob
	holder := layout.Holds(self, b.Digest)
	if layout.Node(self).Zone == "" || isUnlinked(b) || holder && b.Size < smallBlob {
		return supplier{}, false
	}
	var near []model.NodeID
	for _, n := range layout.Nodes() {
		isTried := func(s supplier) bool { return s.id == n.ID }
		if n.ID != self && n.Up && layout.SameZone(self, n.ID) && !f.hasFailed(n.ID) && !slices.ContainsFunc(tried, isTried) {
			near = append(near, n.ID)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	question := "sends"
	if d.partial.Size() > 0 { // other downloads may have their bytes from this one, and wait for it
		question = "reads"
	}
	id := f.search(ctx, question, b, near)
	return supplier{id: id, join: true, refer: !holder, near: true}, id != ""
}

// sendable returns those of the blobs that are on this disk, or are arriving. A download without bytes doesn't count,
// since it may be waiting for the node that asks.
func (f *fetcher) sendable(blobs []model.Blob) []digest.Digest {
	return digestsOf(blobs, func(b model.Blob) bool {
		f.mu.Lock()
		d := f.downloads[b.Digest]
		f.mu.Unlock()
		return d != nil && d.partial.Size() > 0 || f.store.Has(b.Digest, b.Size)
	})
}

// findFile returns another node that has a blob's file, as a copy or in its cache, or "". It prefers this node's zone,
// and there and elsewhere it asks the holders first.
func (c *cluster) findFile(ctx context.Context, b model.Blob, except []model.NodeID) model.NodeID {
	self, layout := c.peers.ID(), c.layout()
	holders := layout.Holders(b.Digest)
	var groups [4][]model.NodeID
	for _, n := range layout.Nodes() {
		group := 0
		if !layout.SameZone(self, n.ID) {
			group += 2
		}
		if !slices.Contains(holders, n.ID) {
			group++
		}
		if n.ID != self && n.Up && !slices.Contains(except, n.ID) {
			groups[group] = append(groups[group], n.ID)
		}
	}
	return c.search(ctx, "reads", b, groups[:]...)
}

// search returns the first node to answer yes to a question about a blob, or "". It asks the nodes of a group at the
// same time, and the next group when all have said no, or after searchPause.
func (c *cluster) search(ctx context.Context, question string, b model.Blob, groups ...[]model.NodeID) model.NodeID {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers, open := make(chan model.NodeID, len(slices.Concat(groups...))), 0
	for i, group := range groups {
		for _, id := range group {
			open++
			go func() {
				if yes, err := c.askList(ctx, id, question, []model.Blob{b}); err != nil || len(yes) == 0 {
					id = ""
				}
				answers <- id
			}()
		}
		var next <-chan time.Time // the last group has no limit but ctx
		if i < len(groups)-1 {
			next = time.After(searchPause)
		}
		for waiting := true; waiting && open > 0; {
			select {
			case id := <-answers:
				if open--; id != "" {
					return id
				}
			case <-next:
				waiting = false
			}
		}
	}
	return ""
}
