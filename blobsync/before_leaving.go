package blobsync

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// ask returns those of the blobs that a node has.
type ask func(ctx context.Context, id model.NodeID, blobs []model.Blob) ([]digest.Digest, error)

// withFewerCopies returns the blobs that have fewer than n copies on active nodes, without counting the node id. A node
// that doesn't answer counts as having none.
func (c *cluster) withFewerCopies(
	ctx context.Context, id model.NodeID, ask ask, blobs []model.Blob, n int,
) ([]model.Blob, error) {
	copies := make(map[digest.Digest]int, len(blobs))
	nodes := c.peers.Nodes()
	active := slices.Clone(c.active(nodes, len(nodes)))
	slices.SortStableFunc(active, func(a, b model.Node) int { // asking a dead machine takes seconds, so it is last
		switch {
		case a.Up == b.Up:
			return 0
		case a.Up:
			return -1
		}
		return 1
	})
	for _, node := range active {
		if node.ID == id || len(blobs) == 0 {
			continue
		}
		have, err := ask(ctx, node.ID, blobs)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if err != nil {
			continue
		}
		for _, d := range have {
			copies[d]++
		}
		blobs = slices.DeleteFunc(slices.Clone(blobs), func(b model.Blob) bool { return copies[b.Digest] >= n })
	}
	return blobs, nil
}

// OnlyOn returns at most limit of the blobs that only the node id has, and the number of all such blobs. Other nodes
// count as having none if they don't answer, or if they are away or draining, see active. If the node id doesn't
// answer, it counts as having all blobs that an image needs. Other blobs don't matter, such as those of a push that the
// node's failure interrupted.
func (s *Sync) OnlyOn(ctx context.Context, id model.NodeID, limit int) ([]digest.Digest, int, error) {
	var out []digest.Digest
	total := 0
	err := s.eachPage(ctx, func(page []model.Blob) error {
		alone, err := s.withFewerCopies(ctx, id, s.askHave, page, 1)
		if err == nil && len(alone) > 0 {
			has, failed := s.askHave(ctx, id, alone)
			if failed != nil {
				has, err = s.index.Needed(digestsOf(alone, func(model.Blob) bool { return true }))
			}
			alone = slices.DeleteFunc(alone, func(b model.Blob) bool { return !slices.Contains(has, b.Digest) })
		}
		total += len(alone)
		for _, b := range alone[:min(len(alone), limit-len(out))] {
			out = append(out, b.Digest)
		}
		return err
	})
	return out, total, err
}

// SetLeaving makes pushes and other nodes ignore this node's copies while leaving is true.
func (s *Sync) SetLeaving(leaving bool) { s.leaving.Store(leaving) }

// ShortWithoutSelf returns how many blobs on this disk would have too few copies if this node left the cluster: fewer
// than a push to the other nodes waits for. Surplus copies on other nodes don't count. It returns model.ErrDrained if
// the other nodes won't make enough copies.
func (s *Sync) ShortWithoutSelf(ctx context.Context) (total int, err error) {
	self := s.peers.ID()
	nodes := s.peers.Nodes()
	others := slices.DeleteFunc(slices.Clone(nodes), func(n model.Node) bool { return n.ID == self })
	copies := s.copies(len(others), len(s.holders("", others)))
	// If too few other nodes are active, this node remains a holder of blobs, see active. The other nodes then keep only
	// Replicas-1 copies of those blobs.
	active := slices.DeleteFunc(slices.Clone(others), func(n model.Node) bool { return n.Away || n.Draining })
	if len(nodes) > 0 && len(active) < s.majority(len(nodes)) && copies == s.cfg.Replicas {
		return 0, model.ErrDrained
	}
	err = s.eachPage(ctx, func(page []model.Blob) error {
		own := slices.DeleteFunc(slices.Clone(page), func(b model.Blob) bool { return !s.store.Has(b.Digest, b.Size) })
		short, err := s.withFewerCopies(ctx, self, s.askKeeps, own, copies)
		total += len(short)
		return err
	})
	return total, err
}
