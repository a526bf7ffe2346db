package placement

import (
	"slices"

	"pier/internal/model"
)

// Health describes what a node is currently able to do. The zero value describes a node that is down.
type Health struct {
	Serves bool // The node responds to requests.
	Stores bool // The node accepts new blobs.
	Elects bool // The node takes part in elections, provided that it is a voter.

	LacksBucket bool // The node can't read the blobs that are only in the bucket.
}

// Tolerance is the number of additional nodes that can fail, whichever nodes they are, without breaking pushes or
// pulls. A value of -1 means that the operation is already failing.
type Tolerance struct {
	Pushes int
	Pulls  int
}

// Tolerance returns how many nodes can fail in addition to those that health shows as failed. For pulls, it counts only
// the replicas that the census confirms.
func (l *Layout) Tolerance(health map[model.NodeID]Health, census Census) Tolerance {
	return Tolerance{
		Pushes: max(0, l.failuresToStopPushes(health)) - 1,
		Pulls:  l.fewestReplicas(health, census) - 1,
	}
}

// Voters returns the number of Raft voters, and how many of them can currently take part in an election.
func (l *Layout) Voters(health map[model.NodeID]Health) (voters, electing int) {
	for _, n := range l.nodes {
		if !n.Votes {
			continue
		}

		voters++
		if health[n.ID].Elects {
			electing++
		}
	}

	return voters, electing
}

// failuresToStopPushes returns the smallest number of node failures that would stop pushes, either because Raft loses
// its majority or because the remaining nodes can't make a blob Durable. It is at most 0 if pushes already fail.
func (l *Layout) failuresToStopPushes(health map[model.NodeID]Health) int {
	if l.RefusesPushes() {
		return 0
	}

	voters, electing := l.Voters(health)
	toLoseMajority := electing - voters/2

	writable := filter(l.storing, func(n *node) bool { return health[n.ID].Stores })
	toLoseQuorum := len(writable) - l.Quorum() + 1

	// If a zone can't make a blob durable by itself, pushes also stop once all nodes outside that zone have failed.
	fewest := min(toLoseMajority, toLoseQuorum)
	for _, zone := range l.byZone(writable) {
		if !l.durable(zone) {
			fewest = min(fewest, len(writable)-len(zone))
		}
	}

	return fewest
}

// fewestHolders returns how many of a blob's holders are available in the worst case, over all possible digests.
func (l *Layout) fewestHolders(isAvailable func(model.NodeID) bool) int {
	zones := l.byZone(l.active)

	var unavailable, affectedZones int
	for _, zone := range zones {
		count := len(filter(zone, func(n *node) bool { return !isAvailable(n.ID) }))
		if count > 0 {
			unavailable += count
			affectedZones++
		}
	}

	// A blob's first holders are spread over distinct zones, so each affected zone can take out only one of them. Any
	// extra holders can be anywhere, so each further unavailable node can take out one of those.
	spread := min(l.Replicas(), len(zones))
	extra := l.Replicas() - spread

	return max(0, spread-affectedZones) + max(0, extra-(unavailable-affectedZones))
}

// byZone groups nodes by zone, without empty groups.
func (l *Layout) byZone(nodes []*node) [][]*node {
	zones := make([][]*node, l.zones)
	for _, n := range nodes {
		zones[n.zone] = append(zones[n.zone], n)
	}

	return slices.DeleteFunc(zones, func(zone []*node) bool { return len(zone) == 0 })
}

// maxNodeBytes caps the space that is counted for one node, so that sums over all nodes don't overflow.
const maxNodeBytes = 1 << 52

// FreeSpace returns how many more bytes of blobs the cluster can store, given that each blob needs all its replicas,
// spread over as many zones as possible. free maps each node to its free space in bytes. Nodes without an entry are
// ignored.
func (l *Layout) FreeSpace(free map[model.NodeID]int64) int64 {
	nodes := filter(l.active, func(n *node) bool {
		_, known := free[n.ID]
		return known
	})

	return usableSpace(l.byZone(nodes), l.replicasOn(len(nodes)), func(n *node) int64 { return free[n.ID] })
}

// usableSpace finds, by binary search, the largest number of bytes that the zones can store with all replicas.
func usableSpace(zones [][]*node, replicas int, free func(*node) int64) int64 {
	var amount int64
	for step := int64(maxNodeBytes); step > 0; step /= 2 {
		if canStore(zones, replicas, free, amount+step) {
			amount += step
		}
	}

	return amount
}

// canStore reports whether the zones have enough free space for all replicas of amount bytes of blobs.
func canStore(zones [][]*node, replicas int, free func(*node) int64, amount int64) bool {
	var total int64
	for _, zone := range zones {
		// A node holds at most one replica of each blob, so any space beyond amount is of no use.
		var inZone int64
		for _, n := range zone {
			inZone += min(max(free(n), 0), amount)
		}

		// With enough zones, each zone holds at most one replica of a blob. Otherwise, each holds at least one.
		if replicas <= len(zones) {
			inZone = min(inZone, amount)
		} else if inZone < amount {
			return false
		}

		total += inZone
	}

	return replicas > 0 && total/int64(replicas) >= amount
}

// LimitingZone detects unbalanced zones. It returns the name of the zone with the least capacity if spreading replicas
// over zones reduces the cluster's usable space by more than a fifth. Otherwise it returns an empty string.
func (l *Layout) LimitingZone() string {
	capacity := func(n *node) int64 { return min(n.Capacity, maxNodeBytes) }
	zones := l.byZone(l.active)
	zonePerNode := slices.Collect(slices.Chunk(l.active, 1))

	withZones := usableSpace(zones, l.Replicas(), capacity)
	withoutZones := usableSpace(zonePerNode, l.Replicas(), capacity)
	if 5*withZones >= 4*withoutZones {
		return ""
	}

	var smallest string
	var smallestCapacity int64
	for _, zone := range zones {
		name := zone[0].Zone
		if name == "" {
			continue
		}

		var sum int64
		for _, n := range zone {
			sum += capacity(n)
		}

		if smallest == "" || sum < smallestCapacity {
			smallest = name
			smallestCapacity = sum
		}
	}

	return smallest
}
