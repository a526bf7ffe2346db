package placement

import (
	"cmp"
	"slices"

	"pier/internal/model"
)

// chain sorts nodes by zone, beginning with the origin, which may be nil. Nodes that may not vote are taken to be far
// away, so their zones come last.
func chain(origin *node, nodes []*node) []*node {
	order := slices.Concat(
		filter([]*node{origin}, func(n *node) bool { return n != nil }),
		filter(nodes, func(n *node) bool { return n != origin && !n.NonVoter }),
		filter(nodes, func(n *node) bool { return n != origin && n.NonVoter }))
	entry := make(map[int]int, len(order)) // zone → index of its first node
	for i, n := range slices.Backward(order) {
		entry[n.zone] = i
	}
	slices.SortStableFunc(order, func(a, b *node) int { return cmp.Compare(entry[a.zone], entry[b.zone]) })
	return order
}

// Sources returns the other nodes in the order in which a node asks them for a blob. The nodes in ahead may download
// the blob for it. They come before it in the chain, so no two nodes wait for each other.
//
// A node outside the chain begins with a holder in its zone. If there is none, all nodes of the zone begin with the
// same holder, which then knows that one of them has the blob.
func (l *Layout) Sources(id model.NodeID, b model.Blob) (ahead, rest []model.NodeID) {
	self, origin, holders := l.find(id), l.find(b.Origin), l.holders(b.Digest)
	near := func(n *node) bool { return self != nil && n.zone == self.zone }
	order := chain(origin, holders)
	var first []*node
	if i := slices.Index(order, self); i >= 0 {
		first = slices.Clone(order[:i])
		slices.Reverse(first)
	} else if len(holders) > 0 {
		turn := seed(cmp.Or(l.Node(id).Zone, string(id))+string(b.Digest)) % uint64(len(holders))
		first = nearFirst(slices.Concat(holders[turn:], holders[:turn]), near)
	}
	for i := range l.nodes {
		if n := &l.nodes[i]; !slices.Contains(order, n) {
			order = append(order, n)
		}
	}
	others := filter(order, func(n *node) bool { return n != self && !slices.Contains(first, n) })
	return ids(first), ids(nearFirst(others, near))
}

// nearFirst moves the near nodes to the front, and other nodes that may not vote to the end.
func nearFirst(nodes []*node, near func(*node) bool) []*node {
	return slices.Concat(filter(nodes, near),
		filter(nodes, func(n *node) bool { return !near(n) && !n.NonVoter }),
		filter(nodes, func(n *node) bool { return !near(n) && n.NonVoter }))
}

// Tailers returns the nodes that copy a large upload while it arrives, as a chain that begins after its origin.
// With the origin, their copies are Durable if enough nodes are up. They may not be holders, since the digest isn't
// known yet.
func (l *Layout) Tailers(uploadID string, origin model.NodeID) []model.NodeID {
	from, up := l.find(origin), filter(l.active, func(n *node) bool { return n.Up })
	order := filter(chain(from, l.best(uploadID, up, len(up))), func(n *node) bool {
		return n.weight > 0 && (n != from || n.isActive())
	})
	copies := slices.Clone(order[:min(l.Quorum(), len(order))])
	outside := slices.IndexFunc(order, func(n *node) bool { return n.zone != order[0].zone })
	if outside >= 0 && l.lacksZone(copies) {
		copies[len(copies)-1] = order[outside]
	}
	return ids(filter(copies, func(n *node) bool { return n != from }))
}
