package health

import (
	"maps"
	"slices"

	"pier/blobsync/placement"
	"pier/internal/model"
)

// Outlook describes the fault tolerance of a cluster, and how much more it can store.
type Outlook struct {
	// CanFail is how many more nodes can fail without stopping pushes, or -1 if pushes already fail.
	CanFail int
	// PullsCanFail is how many more nodes can fail without stopping pulls, or -1 if some pulls already fail. Pulls need
	// both their layers and a majority of the voters.
	PullsCanFail int
	// LayersCanFail is how many more nodes can fail while each layer still has a replica, or -1 if one has none now.
	LayersCanFail int
	// ReplicasUnknown is true if some nodes haven't confirmed their replicas yet. LayersCanFail and Zones then count only
	// the replicas on the other nodes. Unconfirmed replicas alone never lower LayersCanFail to -1.
	ReplicasUnknown bool
	// UnderReplicated is true if some blobs have too few replicas; see placement.Layout.UnderReplicated.
	UnderReplicated bool
	// Zones describes the effect of losing each named zone, sorted by name.
	Zones []ZoneOutlook

	// Replicas is the number of nodes on which each blob is currently placed.
	Replicas int
	// WriteQuorum is the number of replicas that a push waits for.
	WriteQuorum int
	// MissingNodes is how many more storage nodes the cluster needs for the configured number of replicas.
	MissingNodes int
	// RefusesPushes is true if the cluster rejects pushes until the missing nodes are added.
	RefusesPushes bool

	// Room is how many more bytes of blobs the cluster can store.
	Room int64
	// LimitingZone names the zone that limits how much the cluster can store, if any; see placement.Layout.LimitingZone.
	LimitingZone string
}

// ZoneOutlook says whether pushes and pulls would keep working if all nodes in a zone failed.
type ZoneOutlook struct {
	Name          string
	Pushes, Pulls bool
	// Layers is true if each layer would still have a replica.
	Layers bool
}

// scenario is a model of the cluster, either as it is now or as it would be after stopping or removing some nodes.
// Every statement about fault tolerance is derived from its tolerance method. Its methods never modify the receiver.
type scenario struct {
	layout *placement.Layout
	health map[model.NodeID]placement.Health // Nodes that are down have no entry.
	census placement.Census
	broken [][2]model.NodeID // the pairs of nodes of which the first can't reach the second

	stalled    []model.NodeID // the nodes that don't get the blobs that they are trying to fetch
	unreadable []model.NodeID // the nodes that can't read some of their blobs
	stopping   []model.NodeID // the nodes that only wait for their transfers before they stop
}

// scenario models the cluster as its members have reported it.
func (s Status) scenario() scenario {
	now := scenario{layout: s.Layout(), health: make(map[model.NodeID]placement.Health), census: s.Census}

	for _, n := range s.Nodes {
		for _, other := range s.Unreachable(n) {
			now.broken = append(now.broken, [2]model.NodeID{n.ID, other.ID})
		}

		if n.FetchStalls && !s.ignoresStalls {
			now.stalled = append(now.stalled, n.ID)
		}
		if n.ReadsFail {
			now.unreadable = append(now.unreadable, n.ID)
		}
		if n.Stopping {
			now.stopping = append(now.stopping, n.ID)
		}

		if n.Answers && !n.StateHalted {
			now.health[n.ID] = placement.Health{
				Serves:      true,
				Stores:      !n.Full && !n.LowOnSpace && n.DiskFault == "",
				Elects:      n.Fit && !n.Stuck,
				LacksBucket: n.LacksBucket,
			}
		}
	}

	return now
}

// reliable returns a connected copy of the scenario that doesn't count on the disks of nodes that can't read or fetch
// blobs. Their votes still count, unlike those of the nodes that are stopping.
func (s scenario) reliable() scenario {
	s = s.stop(func(n model.Node) bool { return slices.Contains(s.stopping, n.ID) }).connected()
	s.health = maps.Clone(s.health)

	for _, id := range s.unreadable {
		s.health[id] = placement.Health{Elects: s.health[id].Elects}
	}

	// A node isn't to blame for blobs that no working node could send.
	serves := func(id model.NodeID) bool { return s.health[id].Serves }
	hasSource := func(g placement.Group) bool { return !g.Arriving && slices.ContainsFunc(g.Nodes, serves) }

	for _, id := range s.stalled {
		couldFetch := func(g placement.Group) bool { return hasSource(g) && !slices.Contains(g.Nodes, id) }
		if slices.ContainsFunc(s.census.Groups, couldFetch) || slices.Contains(s.census.Unconfirmed, id) {
			health := s.health[id]
			health.Stores = false
			s.health[id] = health
		}
	}

	return s
}

// atBest returns a copy of the scenario that gives each running node the benefit of the doubt.
func (s scenario) atBest() scenario {
	s.census.Unconfirmed = nil
	s.stalled = nil
	s.unreadable = nil
	s.stopping = nil
	return s
}

// connected returns a copy of the scenario in which all running nodes reach each other. One end of each broken link
// counts as down: a non-voter if possible, and otherwise the node with the most broken links.
func (s scenario) connected() scenario {
	blame := make(map[model.NodeID]int)
	for _, ends := range s.broken {
		if !s.health[ends[0]].Serves || !s.health[ends[1]].Serves {
			continue
		}

		for _, id := range ends {
			blame[id]++
			if !s.layout.Node(id).Votes {
				blame[id] += len(s.broken)
			}
		}
	}
	if len(blame) == 0 {
		return s
	}

	worst := slices.MaxFunc(slices.Sorted(maps.Keys(blame)), func(a, b model.NodeID) int { return blame[a] - blame[b] })
	return s.stop(func(n model.Node) bool { return n.ID == worst }).connected()
}

// tolerance returns how many more nodes can fail before pushes and pulls stop.
func (s scenario) tolerance() placement.Tolerance {
	return s.layout.Tolerance(s.reliable().health, s.census)
}

// spareVoters returns how many more voters can fail before no node can prove that its state is current. A voter that
// can't write helps with that proof, although it takes no part in elections.
func (s scenario) spareVoters() int {
	voters, working := 0, 0
	for _, n := range s.layout.Nodes() {
		if !n.Votes {
			continue
		}

		voters++
		if health := s.health[n.ID]; health.Elects || (health.Serves && !health.Stores) {
			working++
		}
	}

	return max(0, working-voters/2) - 1
}

// stop returns a copy of the scenario in which the selected nodes are down as well.
func (s scenario) stop(selected func(model.Node) bool) scenario {
	s.health = maps.Clone(s.health)
	maps.DeleteFunc(s.health, func(id model.NodeID, _ placement.Health) bool { return selected(s.layout.Node(id)) })

	return s
}

// outlook computes the Outlook for the scenario. free holds the free space, in bytes, of each node that responded.
func (s scenario) outlook(free map[model.NodeID]int64) Outlook {
	layout := s.layout

	// A doubt about a node uses up the fault tolerance, but is no reason to report that pushes or pulls have stopped.
	atWorst := s.tolerance()
	atBest := s.atBest().tolerance()

	out := Outlook{
		CanFail:         min(max(0, atWorst.Pushes), atBest.Pushes),
		LayersCanFail:   min(max(0, atWorst.Pulls), atBest.Pulls),
		ReplicasUnknown: len(s.census.Unconfirmed) > 0,
		UnderReplicated: layout.UnderReplicated(s.health, s.census),
		Replicas:        layout.Replicas(),
		WriteQuorum:     layout.Quorum(),
		MissingNodes:    layout.MissingNodes(),
		RefusesPushes:   layout.RefusesPushes(),
		LimitingZone:    layout.LimitingZone(),
	}
	out.PullsCanFail = min(out.LayersCanFail, max(0, s.reliable().spareVoters()), s.atBest().reliable().spareVoters())
	if !out.RefusesPushes {
		out.Room = layout.FreeSpace(free)
	}

	zones := make(map[string]bool)
	for _, n := range layout.Nodes() {
		zones[n.Zone] = true
	}
	delete(zones, "")

	for _, zone := range slices.Sorted(maps.Keys(zones)) {
		rest := s.stop(func(n model.Node) bool { return n.Zone == zone })
		after := rest.tolerance()

		out.Zones = append(out.Zones, ZoneOutlook{
			Name:   zone,
			Pushes: after.Pushes >= 0,
			Pulls:  after.Pulls >= 0 && rest.reliable().spareVoters() >= 0,
			Layers: after.Pulls >= 0,
		})
	}

	return out
}
