package placement

import (
	"cmp"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// Settings are the same on all nodes. Zero values mean the defaults.
type Settings = model.Replication

// Layout is the placement of blobs on a list of nodes. It never changes, and is safe for concurrent use.
type Layout struct {
	settings Settings
	nodes    []node  // ordered by ID
	storing  []*node // the nodes with a capacity
	active   []*node // those of them that hold blobs now
	zones    int
}

type node struct {
	model.Node
	seed   uint64
	weight uint64 // 0: a cache
	zone   int    // numbered from 0
}

// New returns the layout of the nodes. If no node has a capacity, all have the same, so that blobs keep their holders.
func New(nodes []model.Node, s Settings) *Layout {
	l := &Layout{settings: s, nodes: make([]node, len(nodes))}
	hasCapacity := slices.ContainsFunc(nodes, func(n model.Node) bool { return n.Capacity > 0 })
	zones := make(map[string]int)
	for i, n := range nodes {
		zone, known := zones[n.Zone]
		if !known || n.Zone == "" {
			zone, zones[n.Zone] = l.zones, l.zones
			l.zones++
		}
		l.nodes[i] = node{Node: n, seed: seed(string(n.ID)), weight: uint64(max(n.Capacity, 0)), zone: zone}
		if !hasCapacity {
			l.nodes[i].weight = 1
		}
	}
	slices.SortFunc(l.nodes, func(a, b node) int { return cmp.Compare(a.ID, b.ID) })
	for i := range l.nodes {
		if l.nodes[i].weight > 0 {
			l.storing = append(l.storing, &l.nodes[i])
		}
	}
	l.active = l.preferActive(l.storing)
	return l
}

// preferActive leaves out nodes that are away or draining, unless fewer than a majority of the replicas would remain.
func (l *Layout) preferActive(nodes []*node) []*node {
	if active := filter(nodes, (*node).isActive); len(active) >= l.majority() {
		return active
	}
	return nodes
}

func (n *node) isActive() bool { return !n.Away && !n.Draining }

// find returns the node with an ID, or nil.
func (l *Layout) find(id model.NodeID) *node {
	i, found := slices.BinarySearchFunc(l.nodes, id, func(n node, id model.NodeID) int {
		return strings.Compare(string(n.ID), string(id))
	})
	if !found {
		return nil
	}
	return &l.nodes[i]
}

// Settings returns the settings that the layout was made with.
func (l *Layout) Settings() Settings { return l.settings }

// Node returns the node with an ID, or the zero value.
func (l *Layout) Node(id model.NodeID) model.Node {
	if n := l.find(id); n != nil {
		return n.Node
	}
	return model.Node{}
}

// Nodes returns all nodes, ordered by ID.
func (l *Layout) Nodes() []model.Node {
	out := make([]model.Node, len(l.nodes))
	for i, n := range l.nodes {
		out[i] = n.Node
	}
	return out
}

// Storing returns the nodes with a capacity.
func (l *Layout) Storing() []model.NodeID { return ids(l.storing) }

// Active returns the nodes that hold blobs now: those with a capacity that are neither away nor draining. If they are
// fewer than a majority of the replicas, it returns all nodes with a capacity.
func (l *Layout) Active() []model.NodeID { return ids(l.active) }

// IsCache reports whether a node is in the layout and has no capacity.
func (l *Layout) IsCache(id model.NodeID) bool {
	n := l.find(id)
	return n != nil && n.weight == 0
}

// SameZone reports whether two nodes are in one zone. A node without a zone is a zone of its own.
func (l *Layout) SameZone(a, b model.NodeID) bool {
	m, n := l.find(a), l.find(b)
	return m != nil && n != nil && m.zone == n.zone
}

// Replicas returns how many holders each blob has.
func (l *Layout) Replicas() int { return l.replicasOn(len(l.active)) }

func (l *Layout) replicasOn(nodes int) int { return min(cmp.Or(l.settings.Replicas, nodes), nodes) }

// Holders returns the nodes that should hold a blob: first the best active node of each zone, then the best of the
// rest.
func (l *Layout) Holders(d digest.Digest) []model.NodeID { return ids(l.holders(d)) }

func (l *Layout) holders(d digest.Digest) []*node { return l.best(string(d), l.active, l.Replicas()) }

// Holds reports whether a node is among the Holders of a blob.
func (l *Layout) Holds(id model.NodeID, d digest.Digest) bool {
	holders := l.active
	if l.Replicas() < len(holders) {
		holders = l.holders(d)
	}
	return slices.Contains(holders, l.find(id))
}

// scored is a node with its score for one key.
type scored struct {
	*node
	score
}

// beats reports whether s comes before t in the order. Every node beats the zero value.
func (s scored) beats(t scored) bool {
	if t.node == nil {
		return true
	}
	order := s.compare(t.score)
	return order > 0 || order == 0 && s.ID < t.ID
}

// best returns the first n of the nodes in the order of a key: the best node of each zone, and then the others.
func (l *Layout) best(key string, nodes []*node, n int) []*node {
	keySeed, zones, others := seed(key), make([]scored, l.zones), make([]scored, 0, n)
	for _, x := range nodes {
		s := scored{x, newScore(x.weight, x.seed, keySeed)}
		if s.beats(zones[x.zone]) {
			s, zones[x.zone] = zones[x.zone], s
		}
		others = rank(others, s)
	}
	first := make([]scored, 0, n)
	for _, s := range zones {
		first = rank(first, s)
	}
	out := make([]*node, 0, n)
	for _, s := range append(first, others[:min(len(others), n-len(first))]...) {
		out = append(out, s.node)
	}
	return out
}

// rank inserts a node into a sorted list. The list doesn't grow beyond its capacity, so the last node may drop out.
func rank(list []scored, s scored) []scored {
	if s.node == nil {
		return list
	}
	i := len(list)
	for i > 0 && s.beats(list[i-1]) {
		i--
	}
	if i == cap(list) {
		return list
	}
	return slices.Insert(list[:min(len(list), cap(list)-1)], i, s)
}

func filter(nodes []*node, keep func(*node) bool) []*node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n *node) bool { return !keep(n) })
}

func ids(nodes []*node) []model.NodeID {
	out := make([]model.NodeID, len(nodes))
	for i, n := range nodes {
		out[i] = n.ID
	}
	return out
}
