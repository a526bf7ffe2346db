package blobsync

import (
	"cmp"
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/placement"
	"pier/internal/model"
)

// SetLeaving makes pushes and other nodes ignore this node's copies while leaving is true.
func (s *Sync) SetLeaving(leaving bool) { s.leaving.Store(leaving) }

// Stranded finds the blobs that a departing node has, and that have too few replicas on the remaining nodes. Unlike a
// Census, it asks the nodes about every blob, so it takes long in a large registry.
//
// A remaining node that doesn't answer counts as having no blobs. A departing node that doesn't answer counts as having
// all blobs that an image needs, which leaves out those of a push that its failure has interrupted. The errors are
// those of ctx and of reading the state.
func (s *Sync) Stranded(ctx context.Context, departure placement.Departure) (placement.Stranded, error) {
	check := departureCheck{Sync: s, Departure: departure}

	var stranded placement.Stranded
	err := s.eachPage(ctx, func(page []model.Blob) error {
		blobs, err := check.strandedAmong(ctx, page)
		for _, b := range blobs {
			stranded.Add(b)
		}
		return cmp.Or(err, ctx.Err())
	})

	stranded.Unverified = check.unverified
	return stranded, err
}

// departureCheck is the state of one call of Stranded.
type departureCheck struct {
	*Sync
	placement.Departure
	silent     []model.NodeID // aren't asked again, since asking a dead machine takes seconds
	unverified int
}

func (c *departureCheck) strandedAmong(ctx context.Context, page []model.Blob) ([]model.Blob, error) {
	// A node that leaves for good relies only on replicas that their nodes promise to keep. For a stop, even a cached
	// file on the departing node matters, because it may be the last one that serves pulls.
	askRemaining, askDeparting := c.askHave, c.askReads
	if c.Successor != nil {
		askRemaining, askDeparting = c.askKeeps, c.askHave
	}

	departing := c.locate(ctx, askDeparting, c.Departing, page)
	allAnswer := len(without(c.Departing, c.silent)) == len(c.Departing)
	if allAnswer {
		page = slices.DeleteFunc(slices.Clone(page), func(b model.Blob) bool { return len(departing[b.Digest]) == 0 })
	}

	remaining := c.locate(ctx, askRemaining, c.Remaining, page)
	if c.Verify {
		located := len(remaining)
		c.dropDamagedLastReplicas(ctx, page, remaining)
		c.unverified += located - len(remaining)
	}

	layout := c.layout()
	short := slices.DeleteFunc(slices.Clone(page), func(b model.Blob) bool {
		// As long as all holders of a blob have it, the other nodes may release their replicas at any time.
		onlySurplusRemains := len(without(layout.Holders(b.Digest), departing[b.Digest])) == 0
		return c.isEnough(remaining[b.Digest]) && !onlySurplusRemains
	})
	if allAnswer || len(short) == 0 {
		return short, nil
	}

	needed, err := c.index.Needed(digestsOf(short, func(model.Blob) bool { return true }))
	return slices.DeleteFunc(short, func(b model.Blob) bool { return !slices.Contains(needed, b.Digest) }), err
}

func (c *departureCheck) isEnough(replicas []model.NodeID) bool {
	if c.Successor != nil {
		return c.Successor.Durable(replicas)
	}

	return len(replicas) > 0
}

// locate returns for each blob the nodes that say yes, and remembers the nodes that don't answer.
func (c *departureCheck) locate(
	ctx context.Context, ask listQuery, nodes []model.NodeID, blobs []model.Blob,
) map[digest.Digest][]model.NodeID {
	replicas, silent := locate(ctx, ask, without(nodes, c.silent), blobs)
	c.silent = append(c.silent, silent...)

	return replicas
}
