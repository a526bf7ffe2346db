package blobsync

import (
	"context"
	"slices"
	"time"

	"pier/internal/model"
)

// compareAll is the number of intervals after which all blobs are compared again, even if nothing seems to have
// changed.
const compareAll = 60

// compare compares the blobs in the state with those on this disk. Usually it reads only new uploads from the state. It
// reads all blobs after a change of nodes, and every compareAll intervals.
func (s *Sync) compare(ctx context.Context) {
	tick := time.NewTicker(compareInterval)
	defer tick.Stop()
	var seen uint64
	var placed []model.Node
	joined := false // this node is a member, and all blobs were compared since it joined
	ticks := compareAll
	for {
		changed := s.index.Changed()
		nodes := withoutUp(s.peers.Nodes())
		uploads, last, complete := s.index.Uploads(seen)
		seen = last
		if ticks >= compareAll || !complete || !slices.Equal(placed, nodes) {
			ticks, placed = 0, nodes
			s.dropUnwantedFetches()
			if err := s.eachPage(ctx, s.compareSome); err != nil && ctx.Err() == nil {
				s.cfg.Logger.Error("can't list the blobs in the state", "err", err)
				ticks = compareAll
			} else if !joined && slices.ContainsFunc(nodes, func(n model.Node) bool { return n.ID == s.peers.ID() }) {
				joined = true
				s.missing.markOld()
			}
		} else {
			_ = s.compareSome(uploads)
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-tick.C:
			ticks++
			s.surplus.release(ctx)
		}
	}
}

func (s *Sync) compareSome(blobs []model.Blob) error {
	nodes := s.peers.Nodes()
	for _, b := range blobs {
		s.compareOne(b, nodes)
	}
	return nil
}

// compareOne notes a blob as missing if this node should hold it and lacks it, and as surplus if this node has it but
// shouldn't hold it.
func (s *Sync) compareOne(b model.Blob, nodes []model.Node) {
	wanted, has := s.holdsHere(b.Digest, nodes), s.store.Has(b.Digest, b.Size)
	if wanted && !has {
		s.missing.add(b)
	}
	if has && !wanted && s.cfg.Replicas > 0 {
		s.surplus.blobs.Store(b.Digest, b)
	}
}
