package placement

import (
	"slices"

	"pier/internal/model"
)

// Health is what a node can do now. The zero value is a node that is down.
type Health struct {
	Serves bool // it answers
	Stores bool // it takes new blobs
	Elects bool // it takes part in elections if it is a voter
}

// Tolerance says how many more nodes can fail, in any choice, before something stops. -1 means that it has stopped.
type Tolerance struct {
	Pushes int
	Pulls  int
}

// Tolerance returns what can fail in addition to the nodes that health shows as failed. For pulls, it counts only the
// replicas that the census confirms.
func (l *Layout) Tolerance(health map[model.NodeID]Health, census Census) Tolerance {
	return Tolerance{Pushes: max(0, l.failuresToStopPushes(health)) - 1, Pulls: l.fewestReplicas(health, census) - 1}
}

// Voters returns how many nodes have a vote, and how many of them can use it.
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

// failuresToStopPushes returns the fewest failures after which the voters have no majority, or no copies are Durable.
func (l *Layout) failuresToStopPushes(health map[model.NodeID]Health) int {
	if l.RefusesPushes() {
		return 0
	}

	voters, electing := l.Voters(health)
	writable := filter(l.storing, func(n *node) bool { return health[n.ID].Stores })
	fewest := min(electing-voters/2, len(writable)-l.Quorum()+1)
	for _, zone := range l.byZone(writable) {
		if !l.durable(zone) { // pushes stop when the other zones have failed
			fewest = min(fewest, len(writable)-len(zone))
		}
	}
	return fewest
}

// fewestHolders returns the fewest holders that any blob can have among the nodes that count.
func (l *Layout) fewestHolders(counts func(model.NodeID) bool) int {
	zones := l.byZone(l.active)
	down, damagedZones := 0, 0
	for _, zone := range zones {
		n := len(filter(zone, func(n *node) bool { return !counts(n.ID) }))
		down, damagedZones = down+n, damagedZones+min(n, 1)
	}
	// A blob has one holder in each of some zones, and the others anywhere.
	spread := min(l.Replicas(), len(zones))
	return max(0, spread-damagedZones) + max(0, l.Replicas()-spread-(down-damagedZones))
}

// byZone groups nodes by zone, without empty groups.
func (l *Layout) byZone(nodes []*node) [][]*node {
	zones := make([][]*node, l.zones)
	for _, n := range nodes {
		zones[n.zone] = append(zones[n.zone], n)
	}
	return slices.DeleteFunc(zones, func(zone []*node) bool { return len(zone) == 0 })
}

// maxNodeBytes bounds the room of one node, so that sums don't overflow.
const maxNodeBytes = 1 << 52

// Room returns how many bytes of blobs fit with all their copies, in as many zones as possible. free has the free bytes
// of each node. Nodes that it lacks are left out, as if they were away.
func (l *Layout) Room(free map[model.NodeID]int64) int64 {
	nodes := filter(l.active, func(n *node) bool { _, known := free[n.ID]; return known })
	return usableSpace(l.byZone(nodes), l.replicasOn(len(nodes)), func(n *node) int64 { return free[n.ID] })
}

// usableSpace finds the largest amount that fits by bisection.
func usableSpace(zones [][]*node, replicas int, free func(*node) int64) int64 {
	fits := func(amount int64) bool {
		var total int64
		for _, zone := range zones {
			var inZone int64
			for _, n := range zone {
				inZone += min(max(free(n), 0), amount) // a node has at most one copy
			}
			if replicas <= len(zones) { // so has a zone
				inZone = min(inZone, amount)
			} else if inZone < amount { // each zone has at least one
				return false
			}
			total += inZone
		}
		return replicas > 0 && total/int64(replicas) >= amount
	}
	var amount int64
	for step := int64(maxNodeBytes); step > 0; step /= 2 {
		if fits(amount + step) {
			amount += step
		}
	}
	return amount
}

// LimitingZone returns the named zone with the least capacity, if spreading copies over zones leaves more than a fifth
// of the room unused that the nodes' capacities would give otherwise. If not, it returns "".
func (l *Layout) LimitingZone() string {
	capacity := func(n *node) int64 { return min(n.Capacity, maxNodeBytes) }
	zones, alone := l.byZone(l.active), slices.Collect(slices.Chunk(l.active, 1))
	if 5*usableSpace(zones, l.Replicas(), capacity) >= 4*usableSpace(alone, l.Replicas(), capacity) {
		return ""
	}
	name, least := "", int64(0)
	for _, zone := range zones {
		var sum int64
		for _, n := range zone {
			sum += capacity(n)
		}
		if zone[0].Zone != "" && (name == "" || sum < least) {
			name, least = zone[0].Zone, sum
		}
	}
	return name
}
