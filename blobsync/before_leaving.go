package blobsync

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// ask returns those of the blobs that a node has.
type ask func(ctx context.Context, id model.NodeID, blobs []model.Blob) ([]digest.Digest, error)

// withFewCopies returns the blobs that lack enough copies on active nodes, without counting the node id. A node that
// doesn't answer counts as having none.
func (c *cluster) withFewCopies(
	ctx context.Context, id model.NodeID, ask ask, blobs []model.Blob, enough func(copies []model.NodeID) bool,
) ([]model.Blob, error) {
	copies := make(map[digest.Digest][]model.NodeID, len(blobs))
	layout := c.layout()
	active := without(layout.Active(), []model.NodeID{id})
	down := slices.DeleteFunc(slices.Clone(active), func(id model.NodeID) bool { return layout.Node(id).Up })
	for _, other := range append(without(active, down), down...) { // asking a dead machine takes seconds, so it is last
		if len(blobs) == 0 {
			break
		}
		have, err := ask(ctx, other, blobs)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if err != nil {
			continue
		}
		for _, d := range have {
			copies[d] = append(copies[d], other)
		}
		blobs = slices.DeleteFunc(slices.Clone(blobs), func(b model.Blob) bool { return enough(copies[b.Digest]) })
	}
	return blobs, nil
}

// OnlyOn returns at most limit of the blobs that only the node id has, and the number of all such blobs. Other nodes
// count as having none if they don't answer, or if they are caches, away or draining. If the node id doesn't
// answer, it counts as having all blobs that an image needs. Other blobs don't matter, such as those of a push that the
// node's failure interrupted.
func (s *Sync) OnlyOn(ctx context.Context, id model.NodeID, limit int) ([]digest.Digest, int, error) {
	var out []digest.Digest
	total := 0
	err := s.eachPage(ctx, func(page []model.Blob) error {
		alone, err := s.withFewCopies(ctx, id, s.askHave, page, func(copies []model.NodeID) bool { return len(copies) > 0 })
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
// than a push to the other nodes waits for. It returns model.ErrDrained if the other nodes won't make enough copies.
func (s *Sync) ShortWithoutSelf(ctx context.Context) (total int, err error) {
	self, nodes := s.peers.ID(), s.peers.Nodes()
	for i := range nodes {
		nodes[i].Draining = nodes[i].Draining || nodes[i].ID == self
	}
	// If too few other nodes are active, this node remains a holder although it drains. The other nodes then keep only
	// Replicas-1 copies of its blobs.
	staysHolder := slices.Contains(s.layoutOf(nodes).Active(), self)
	others := s.layoutOf(slices.DeleteFunc(nodes, func(n model.Node) bool { return n.ID == self }))
	if staysHolder && others.Quorum() == s.cfg.Replication().Replicas {
		return 0, model.ErrDrained
	}
	err = s.eachPage(ctx, func(page []model.Blob) error {
		own := slices.DeleteFunc(slices.Clone(page), func(b model.Blob) bool { return !s.keepsFile(b) })
		short, err := s.withFewCopies(ctx, self, s.askKeeps, own, others.Durable)
		total += len(short)
		return err
	})
	return total, err
}
