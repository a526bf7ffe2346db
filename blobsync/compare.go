package blobsync

import (
	"context"
	"slices"
	"time"

	"pier/blobsync/placement"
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
	var settings model.Replication
	joined := false // this node is a member, and all blobs were compared since it joined
	ticks := compareAll
	for {
		changed := s.index.Changed()
		nodes := withoutUp(s.peers.Nodes())
		uploads, last, complete := s.index.Uploads(seen)
		seen = last
		if ticks >= compareAll || !complete || !slices.Equal(placed, nodes) || settings != s.cfg.Replication() {
			settings = s.cfg.Replication()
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
		}
	}
}

func (s *Sync) compareSome(blobs []model.Blob) error {
	if len(blobs) == 0 {
		return nil
	}
	layout := s.layout()
	for _, b := range blobs {
		s.compareOne(layout, b)
	}
	return nil
}

// compareOne notes a blob as missing if this node should hold it and has no copy, and as surplus if this node has a
// copy but shouldn't hold it.
func (s *Sync) compareOne(layout *placement.Layout, b model.Blob) {
	self := s.peers.ID()
	wanted, has := layout.Holds(self, b.Digest), s.keepsFile(b)
	if wanted && !has {
		s.missing.add(b)
	}
	if has && !wanted && (layout.Settings().Replicas > 0 || layout.IsCache(self)) {
		s.surplus.add(b)
	}
}
