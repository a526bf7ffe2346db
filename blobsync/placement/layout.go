package placement

import (
	"cmp"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// Settings are the cluster-wide number of replicas and write quorum. Zero values select the defaults.
type Settings = model.Replication

// Layout is the placement of blobs on a list of nodes. It is immutable, and safe for concurrent use.
type Layout struct {
	settings Settings
	nodes    []node  // all nodes, ordered by ID
	storing  []*node // the storage nodes
	active   []*node // the storage nodes that blobs are currently placed on
	zones    int     // the number of zones
}

// node is a cluster member together with the values that placement derives from its record.
type node struct {
	model.Node
	seed   uint64 // the hash of the node's ID
	weight uint64 // the node's capacity, which is 0 for a cache node
	zone   int    // the index of the node's zone, counted from 0
}

// New returns the layout for the given nodes, whose order doesn't matter. If every node is a cache node, New gives all
// nodes the same weight, so that blobs still have holders.
func New(nodes []model.Node, s Settings) *Layout {
	l := &Layout{settings: s, nodes: make([]node, len(nodes))}
	anyCapacity := slices.ContainsFunc(nodes, func(n model.Node) bool { return n.Capacity > 0 })

	zoneIndexes := make(map[string]int)
	for i, n := range nodes {
		// A node without a zone name forms a zone of its own.
		zone, known := zoneIndexes[n.Zone]
		if !known || n.Zone == "" {
			zone = l.zones
			zoneIndexes[n.Zone] = zone
			l.zones++
		}

		weight := uint64(1)
		if anyCapacity {
			weight = uint64(max(n.Capacity, 0))
		}

		l.nodes[i] = node{Node: n, seed: seed(string(n.ID)), weight: weight, zone: zone}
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

// preferActive returns the nodes that are neither away nor draining. If they are too few to hold a majority of a blob's
// replicas, it returns all the given nodes.
func (l *Layout) preferActive(nodes []*node) []*node {
	active := filter(nodes, (*node).isActive)
	if len(active) < l.majority() {
		return nodes
	}

	return active
}

func (n *node) isActive() bool { return !n.Away && !n.Draining }

// find returns the node with the given ID, or nil if the layout has no such node.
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

// Node returns the node with the given ID, or the zero value if the layout has no such node.
func (l *Layout) Node(id model.NodeID) model.Node {
	if n := l.find(id); n != nil {
		return n.Node
	}
	return model.Node{}
}

// Nodes returns all nodes, ordered by ID. The caller may modify the slice.
func (l *Layout) Nodes() []model.Node {
	nodes := make([]model.Node, len(l.nodes))
	for i, n := range l.nodes {
		nodes[i] = n.Node
	}

	return nodes
}

// Storing returns the sorted IDs of all storage nodes, including those that are away or draining.
func (l *Layout) Storing() []model.NodeID { return ids(l.storing) }

// Active returns the sorted IDs of the nodes that blobs are currently placed on: the storage nodes that are neither
// away nor draining. If there are too few such nodes to hold a majority of a blob's replicas, Active returns all
// storage nodes.
func (l *Layout) Active() []model.NodeID { return ids(l.active) }

// IsCache reports whether a node is a cache node, which holds no replicas. It returns false for an unknown ID.
func (l *Layout) IsCache(id model.NodeID) bool {
	n := l.find(id)
	return n != nil && n.weight == 0
}

// SameZone reports whether two nodes are in the same zone. A node without a zone name forms a zone of its own. SameZone
// returns false if either ID is unknown.
func (l *Layout) SameZone(a, b model.NodeID) bool {
	m, n := l.find(a), l.find(b)
	return m != nil && n != nil && m.zone == n.zone
}

// Replicas returns how many nodes should hold each blob: the configured number, limited to the number of active nodes.
func (l *Layout) Replicas() int { return l.replicasOn(len(l.active)) }

// replicasOn returns the number of replicas per blob on the given number of nodes. By default, every node gets one.
func (l *Layout) replicasOn(nodes int) int {
	return min(cmp.Or(l.settings.Replicas, nodes), nodes)
}

// Holders returns the nodes that should hold a blob. It picks the highest-scoring active node of each zone first, and
// then the highest-scoring of the remaining nodes, until it has picked l.Replicas() nodes.
func (l *Layout) Holders(d digest.Digest) []model.NodeID { return ids(l.holders(d)) }

func (l *Layout) holders(d digest.Digest) []*node {
	return l.best(string(d), l.active, l.Replicas())
}

// Holds reports whether a node should hold a blob, that is, whether it is one of the blob's Holders.
func (l *Layout) Holds(id model.NodeID, d digest.Digest) bool {
	// There is no need to compute scores if every active node holds every blob.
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

// beats reports whether s ranks higher than t. The lower ID wins a tie, and every node beats the zero value.
func (s scored) beats(t scored) bool {
	if t.node == nil {
		return true
	}

	order := s.compare(t.score)
	if order == 0 {
		return s.ID < t.ID
	}

	return order > 0
}

// best ranks the nodes for a key, and returns the first n. The ranking begins with the highest-scoring node of each
// zone, and continues with all other nodes. Both parts are ordered by score.
func (l *Layout) best(key string, nodes []*node, n int) []*node {
	keySeed := seed(key)

	bestInZone := make([]scored, l.zones)
	runnersUp := make([]scored, 0, n)
	for _, x := range nodes {
		candidate := scored{x, newScore(x.weight, x.seed, keySeed)}
		if candidate.beats(bestInZone[x.zone]) {
			runnersUp = rank(runnersUp, bestInZone[x.zone])
			bestInZone[x.zone] = candidate
		} else {
			runnersUp = rank(runnersUp, candidate)
		}
	}

	ranking := make([]scored, 0, n)
	for _, winner := range bestInZone {
		ranking = rank(ranking, winner)
	}

	vacancies := min(len(runnersUp), n-len(ranking))
	ranking = append(ranking, runnersUp[:vacancies]...)

	chosen := make([]*node, 0, n)
	for _, s := range ranking {
		chosen = append(chosen, s.node)
	}

	return chosen
}

// rank inserts s into a list that is sorted by descending score, unless s is the zero value. The list never grows
// beyond its capacity: when it is full, the node with the lowest score drops out.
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

	if len(list) == cap(list) {
		list = list[:len(list)-1]
	}

	return slices.Insert(list, i, s)
}

// filter returns a new slice with the nodes for which keep returns true.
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
