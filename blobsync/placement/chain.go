package placement

import (
	"cmp"
	"slices"

	"pier/internal/model"
)

// chain returns the order in which nodes replicate a new blob, beginning with origin, the node that received the
// upload. origin may be nil. Each node downloads from the node before it, which may still be downloading the blob
// itself.
//
// The nodes of a zone are adjacent, so that the blob enters each zone only once. Non-voters are assumed to be far away,
// so their zones come last.
func chain(origin *node, nodes []*node) []*node {
	start := filter([]*node{origin}, func(n *node) bool { return n != nil })
	voters := filter(nodes, func(n *node) bool { return n != origin && !n.NonVoter })
	nonVoters := filter(nodes, func(n *node) bool { return n != origin && n.NonVoter })
	order := slices.Concat(start, voters, nonVoters)

	// Group the nodes by zone, and order the zones by their first appearance.
	firstInZone := make(map[int]int, len(order))
	for i, n := range slices.Backward(order) {
		firstInZone[n.zone] = i
	}
	slices.SortStableFunc(order, func(a, b *node) int { return cmp.Compare(firstInZone[a.zone], firstInZone[b.zone]) })

	return order
}

// Sources returns all other nodes in the order in which the node id should ask them for a blob.
//
// The nodes in ahead may be asked to download the blob and pass it on. They precede id in the blob's replication chain,
// so no two nodes wait for each other. The chain starts at the node that received the upload, and continues through the
// blob's Holders. The nodes in rest are asked only for a file that they already have.
//
// A node outside the chain first asks a holder in its own zone. If a zone has no holder, all nodes in that zone first
// ask the same remote holder, which can then refer them to each other.
func (l *Layout) Sources(id model.NodeID, b model.Blob) (ahead, rest []model.NodeID) {
	self := l.find(id)
	isNear := func(n *node) bool { return self != nil && n.zone == self.zone }

	holders := l.holders(b.Digest)
	order := chain(l.find(b.Origin), holders)
	position := slices.Index(order, self)

	var preferred []*node
	if position >= 0 {
		preferred = slices.Clone(order[:position])
		slices.Reverse(preferred)
	} else if len(holders) > 0 {
		zone := cmp.Or(l.Node(id).Zone, string(id))
		start := seed(zone+string(b.Digest)) % uint64(len(holders))
		rotated := slices.Concat(holders[start:], holders[:start])
		preferred = nearFirst(rotated, isNear)
	}

	// The nodes outside the chain are the least likely to have the blob.
	for i := range l.nodes {
		n := &l.nodes[i]
		if !slices.Contains(order, n) {
			order = append(order, n)
		}
	}
	others := filter(order, func(n *node) bool { return n != self && !slices.Contains(preferred, n) })

	return ids(preferred), ids(nearFirst(others, isNear))
}

// nearFirst returns the nodes with the nearby ones at the front, and the distant non-voters at the end.
func nearFirst(nodes []*node, isNear func(*node) bool) []*node {
	return slices.Concat(
		filter(nodes, isNear),
		filter(nodes, func(n *node) bool { return !isNear(n) && !n.NonVoter }),
		filter(nodes, func(n *node) bool { return !isNear(n) && n.NonVoter }),
	)
}

// Tailers returns the nodes that should copy a large upload while the client is still sending it to origin. The first
// node reads from origin, and each further node reads from the one before it.
//
// If enough nodes are up, the replicas on origin and on these nodes are Durable. The nodes may turn out not to be the
// blob's holders, because its digest isn't known until the upload ends.
func (l *Layout) Tailers(uploadID string, origin model.NodeID) []model.NodeID {
	originNode := l.find(origin)
	up := filter(l.active, func(n *node) bool { return n.Up })
	ranked := l.best(uploadID, up, len(up))

	// The origin counts toward the quorum only if it is an active storage node.
	candidates := filter(chain(originNode, ranked), func(n *node) bool {
		return n.weight > 0 && (n != originNode || n.isActive())
	})
	replicas := slices.Clone(candidates[:min(l.Quorum(), len(candidates))])

	firstOutside := slices.IndexFunc(candidates, func(n *node) bool { return n.zone != candidates[0].zone })
	if firstOutside >= 0 && l.lacksZone(replicas) {
		replicas[len(replicas)-1] = candidates[firstOutside]
	}

	return ids(filter(replicas, func(n *node) bool { return n != originNode }))
}
