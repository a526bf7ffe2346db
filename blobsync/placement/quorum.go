package placement

import (
	"cmp"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// majority returns how many replicas of a blob form a majority. Nodes that are away or draining count toward the total.
// Otherwise a five-node cluster could accept a push with only two replicas, and lose it when two nodes fail.
func (l *Layout) majority() int { return l.replicasOn(len(l.storing))/2 + 1 }

// Quorum returns how many replicas of a blob a push waits for. This is the WriteQuorum setting, or by default a
// majority of the replicas. The result never exceeds l.Replicas(), except that it is always at least 1.
func (l *Layout) Quorum() int {
	wanted := cmp.Or(l.settings.WriteQuorum, l.majority())
	return min(wanted, max(l.Replicas(), 1))
}

// Durable reports whether replicas on the given nodes are enough to acknowledge a push. There must be at least
// l.Quorum() replicas. Unless the quorum is 1, replicas that are all in one zone aren't enough if the cluster could
// survive the loss of that zone, now or after votes have moved. Cache nodes, unknown IDs and duplicates are
// ignored.
func (l *Layout) Durable(replicas []model.NodeID) bool {
	storing := filter(l.storing, func(n *node) bool { return slices.Contains(replicas, n.ID) })
	return l.durable(storing)
}

func (l *Layout) durable(replicas []*node) bool {
	return len(replicas) >= l.Quorum() && !l.lacksZone(replicas)
}

// lacksZone reports whether a push must wait for a replica in a second zone. That is the case if all replicas share one
// zone, at least one storage node is outside it, and the cluster either spans three zones or has a majority of its
// voters outside that zone.
func (l *Layout) lacksZone(replicas []*node) bool {
	if len(replicas) == 0 || l.Quorum() == 1 {
		return false
	}

	isOutside := func(n *node) bool { return n.zone != replicas[0].zone }
	if slices.ContainsFunc(replicas, isOutside) || !slices.ContainsFunc(l.storing, isOutside) {
		return false
	}

	// While one of three zones is down, its votes move to another zone. They move back as soon as it returns, whatever
	// has been copied by then, so the current votes don't show which zones the cluster will outlive.
	if l.hasThreeZones() {
		return true
	}

	var votersInside, votersOutside int
	for i := range l.nodes {
		n := &l.nodes[i]
		if !n.Votes {
			continue
		}

		if isOutside(n) {
			votersOutside++
		} else {
			votersInside++
		}
	}

	return votersOutside > votersInside
}

// hasThreeZones reports whether at least three zones store replicas, or at least three share the votes while all nodes
// are up. The second case covers two sites with a cache node that breaks their ties.
func (l *Layout) hasThreeZones() bool {
	var voting []*node
	for i := range l.nodes {
		n := &l.nodes[i]

		mayGetVote := n.weight > 0 && !n.NonVoter
		if n.Votes || mayGetVote {
			voting = append(voting, n)
		}
	}

	return spansThreeZones(l.storing) || spansThreeZones(voting)
}

func spansThreeZones(nodes []*node) bool {
	zones := make([]int, 0, 3)
	for _, n := range nodes {
		if !slices.Contains(zones, n.zone) {
			zones = append(zones, n.zone)
		}
		if len(zones) == 3 {
			return true
		}
	}

	return false
}

// Targets is like Holders, but skips the nodes for which usable returns false. Each skipped node is replaced by the
// next node in the blob's ranking. Nodes that are away or draining are considered only if the replicas wouldn't be
// Durable without them.
func (l *Layout) Targets(d digest.Digest, usable func(model.Node) bool) []model.NodeID {
	all := filter(l.storing, func(n *node) bool { return usable(n.Node) })
	active := filter(all, func(n *node) bool { return slices.Contains(l.active, n) })

	targets := l.best(string(d), active, l.replicasOn(len(active)))
	if !l.durable(targets) {
		targets = l.best(string(d), all, l.replicasOn(len(all)))
	}

	return ids(targets)
}

// MissingNodes returns how many more storage nodes the cluster needs to keep the configured number of replicas.
func (l *Layout) MissingNodes() int {
	needed := max(1, l.settings.Replicas)
	return max(0, needed-l.WithCapacity())
}

// WithCapacity counts the nodes that aren't cache nodes.
func (l *Layout) WithCapacity() int {
	return len(filter(l.storing, func(n *node) bool { return n.Capacity > 0 }))
}

// RefusesPushes reports whether the cluster refuses pushes because too many of its nodes are cache nodes. One storage
// node is enough, so that pushes work while a cluster grows and after a dead node was removed.
func (l *Layout) RefusesPushes() bool {
	hasCacheNodes := slices.ContainsFunc(l.nodes, func(n node) bool { return n.Capacity == 0 })
	return hasCacheNodes && l.WithCapacity() == 0
}
