package blobsync

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/placement"
	"pier/internal/model"
)

// SetLeaving sets whether this node is about to leave the cluster. Neither pushes nor other nodes count the replicas on
// a leaving node.
func (s *Sync) SetLeaving(leaving bool) { s.leaving.Store(leaving) }

// Stranded counts the blobs on the departing nodes that would have too few replicas after the departure. Unlike Census,
// it asks the nodes about every blob, so it is slow in a large registry. It fails if ctx ends or the replicated state
// can't be read.
//
// A remaining node that doesn't respond is assumed to have no blobs. A departing node that doesn't respond is assumed
// to have every blob that an image references. The blobs of a push that the node's failure interrupted belong to no
// image, so they aren't counted.
func (s *Sync) Stranded(ctx context.Context, departure placement.Departure) (placement.Stranded, error) {
	check := departureCheck{cluster: s.cluster, Departure: departure}

	var stranded placement.Stranded
	err := s.eachPage(ctx, func(page []model.Blob) error {
		blobs, err := check.strandedAmong(ctx, page)
		for _, b := range blobs {
			stranded.Add(b)
		}
		if err != nil {
			return err
		}

		return ctx.Err()
	})

	stranded.Unverified = check.unverified
	return stranded, err
}

// departureCheck holds the state of one call of Stranded.
type departureCheck struct {
	*cluster
	placement.Departure

	// silent lists the nodes that didn't respond. They aren't asked again, because a request to a dead machine takes
	// seconds to fail.
	silent []model.NodeID
	// unverified counts the blobs whose last remaining replica failed verification.
	unverified int
}

// strandedAmong returns the blobs of one page that the departure would leave with too few replicas.
func (c *departureCheck) strandedAmong(ctx context.Context, page []model.Blob) ([]model.Blob, error) {
	// If a node is leaving for good, count only the replicas that the remaining nodes promise to keep. If the node is
	// only stopping, even its cached files matter, because one of them may be the last file that can serve a blob.
	askRemaining, askDeparting := c.askHave, c.askReads
	if c.Successor != nil {
		askRemaining, askDeparting = c.askKeeps, c.askHave
	}

	page = filterBlobs(page, func(b model.Blob) bool { return !c.objectState(b).RelievesHolders() })

	departing := c.locate(ctx, askDeparting, c.Departing, page)
	allAnswer := len(without(c.Departing, c.silent)) == len(c.Departing)
	if allAnswer {
		page = filterBlobs(page, func(b model.Blob) bool { return len(departing[b.Digest]) > 0 })
	}

	remaining := c.locate(ctx, askRemaining, c.Remaining, page)
	if c.Verify {
		located := len(remaining)
		c.dropDamagedLastReplicas(ctx, page, remaining)
		c.unverified += located - len(remaining)
	}

	layout := c.layout()
	short := filterBlobs(page, func(b model.Blob) bool {
		// If all holders of a blob are departing and have it, the remaining replicas are surplus. They can't be relied
		// on, because their nodes may release them at any time.
		onlySurplusRemains := len(without(layout.Holders(b.Digest), departing[b.Digest])) == 0
		return onlySurplusRemains || !c.isEnough(remaining[b.Digest])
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

// locate returns the nodes that confirm each blob. It remembers the nodes that don't respond, and skips them from then
// on.
func (c *departureCheck) locate(
	ctx context.Context, ask listQuery, nodes []model.NodeID, blobs []model.Blob,
) map[digest.Digest][]model.NodeID {
	replicas, silent := locate(ctx, ask, without(nodes, c.silent), blobs)
	c.silent = append(c.silent, silent...)

	return replicas
}
