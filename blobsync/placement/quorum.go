package placement

import (
	"cmp"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// majority returns a majority of the replicas. Nodes that are away or draining count: otherwise two copies could be the
// only ones in a cluster of five, and both be lost.
func (l *Layout) majority() int { return l.replicasOn(len(l.storing))/2 + 1 }

// Quorum returns how many copies of a blob a push waits for: WriteQuorum or, by default, a majority of the replicas. If
// blobs have fewer holders now, a push waits for that many copies.
func (l *Layout) Quorum() int {
	return min(cmp.Or(l.settings.WriteQuorum, l.majority()), max(l.Replicas(), 1))
}

// Durable reports whether copies on these nodes are enough for a push. They must be a Quorum, and must not all be in
// one zone that the cluster would survive. Caches and strangers don't count. With a quorum of 1, zones don't matter.
func (l *Layout) Durable(copies []model.NodeID) bool {
	return l.durable(filter(l.storing, func(n *node) bool { return slices.Contains(copies, n.ID) }))
}

func (l *Layout) durable(copies []*node) bool {
	return len(copies) >= l.Quorum() && !l.lacksZone(copies)
}

// lacksZone reports whether the copies need another one outside their zone: they are all in one zone, a majority of the
// voters is elsewhere, and so is a node with a capacity.
func (l *Layout) lacksZone(copies []*node) bool {
	if len(copies) == 0 || l.Quorum() == 1 {
		return false
	}
	outside := func(n *node) bool { return n.zone != copies[0].zone }
	if slices.ContainsFunc(copies, outside) || !slices.ContainsFunc(l.storing, outside) {
		return false
	}
	lead := 0 // of the voters outside the zone over those inside
	for i := range l.nodes {
		if n := &l.nodes[i]; n.Votes && outside(n) {
			lead++
		} else if n.Votes {
			lead--
		}
	}
	return lead > 0
}

// Targets returns the nodes that should get a blob if only the usable ones can take it. These are its usable holders,
// and the next nodes in the order for the others. Nodes that are away or draining are among them only if the copies
// wouldn't be Durable otherwise.
func (l *Layout) Targets(d digest.Digest, usable func(model.Node) bool) []model.NodeID {
	all := filter(l.storing, func(n *node) bool { return usable(n.Node) })
	active := filter(all, func(n *node) bool { return slices.Contains(l.active, n) })
	targets := l.best(string(d), active, l.replicasOn(len(active)))
	if !l.durable(targets) {
		targets = l.best(string(d), all, l.replicasOn(len(all)))
	}
	return ids(targets)
}

// MissingNodes returns how many more nodes with a capacity the setting Replicas needs.
func (l *Layout) MissingNodes() int { return max(0, max(1, l.settings.Replicas)-l.WithCapacity()) }

// WithCapacity counts the nodes that aren't cache nodes.
func (l *Layout) WithCapacity() int {
	return len(filter(l.storing, func(n *node) bool { return n.Capacity > 0 }))
}

// RefusesPushes reports whether the cluster refuses pushes because too many of its nodes are cache nodes. One node with
// a capacity is enough, so that a cluster can grow, and can go on after a dead node was removed. Version 0.1.0 needs as
// many such nodes as replicas, and its rule holds while a member runs it.
func (l *Layout) RefusesPushes() bool {
	hasCacheNodes := slices.ContainsFunc(l.nodes, func(n node) bool { return n.Capacity == 0 })
	if !hasCacheNodes {
		return false
	}

	if slices.ContainsFunc(l.nodes, node.IsLegacy) {
		return l.MissingNodes() > 0
	}

	return l.WithCapacity() == 0
}
