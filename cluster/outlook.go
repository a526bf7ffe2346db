package cluster

import (
	"maps"
	"slices"

	"pier/blobsync/placement"
	"pier/internal/model"
)

// Outlook says which failures a cluster survives, and how much more it can store.
type Outlook struct {
	// CanFail and PullsCanFail are how many more nodes can fail before pushes and pulls stop; -1 if they have stopped.
	CanFail, PullsCanFail int
	// ReplicasUnknown says that some nodes haven't confirmed their replicas yet. PullsCanFail and Zones then count only
	// the other nodes, but PullsCanFail isn't -1 for that reason.
	ReplicasUnknown bool
	UnderReplicated bool          // see placement.Layout.UnderReplicated
	Zones           []ZoneOutlook // the named zones, sorted
	// Replicas is how many nodes hold each blob now, and WriteQuorum how many copies a push waits for.
	Replicas, WriteQuorum int
	// MissingNodes is how many more nodes with a capacity the setting replicas needs. With RefusesPushes, the cluster
	// takes no pushes until it has them.
	MissingNodes  int
	RefusesPushes bool
	Room          int64  // bytes of blobs that still fit
	LimitingZone  string // see placement.Layout.LimitingZone
}

// ZoneOutlook says what goes on working if all nodes of a zone fail.
type ZoneOutlook struct {
	Name          string
	Pushes, Pulls bool
}

// scenario is the cluster as it is, or as it would be after nodes have stopped or were removed. Every statement about
// what can fail comes from its method tolerance. Its methods don't change it.
type scenario struct {
	layout *placement.Layout
	health map[model.NodeID]placement.Health // without the nodes that are down
	census placement.Census
}

// newScenario returns the cluster as its members describe it, without a census.
func newScenario(members []NodeStatus, settings model.Replication) scenario {
	var nodes []model.Node
	health := make(map[model.NodeID]placement.Health)
	for _, n := range members {
		nodes = append(nodes, n.Node)
		if n.answers {
			health[n.ID] = placement.Health{Serves: true, Stores: n.takesPushes() && !n.LowOnSpace, Elects: n.fit}
		}
	}

	return scenario{layout: placement.New(nodes, settings), health: health}
}

// tolerance returns how many more nodes can fail before pushes and pulls stop.
func (s scenario) tolerance() placement.Tolerance { return s.layout.Tolerance(s.health, s.census) }

// stop returns the scenario in which the selected nodes are down too.
func (s scenario) stop(selected func(model.Node) bool) scenario {
	s.health = maps.Clone(s.health)
	maps.DeleteFunc(s.health, func(id model.NodeID, _ placement.Health) bool { return selected(s.layout.Node(id)) })

	return s
}

// outlook describes the scenario. free has the free bytes of the nodes that answer.
func (s scenario) outlook(free map[model.NodeID]int64) Outlook {
	layout := s.layout
	now := s.tolerance()
	out := Outlook{
		CanFail: now.Pushes, PullsCanFail: now.Pulls,
		ReplicasUnknown: len(s.census.Unconfirmed) > 0, UnderReplicated: layout.UnderReplicated(s.health, s.census),
		Replicas: layout.Replicas(), WriteQuorum: layout.Quorum(),
		MissingNodes: layout.MissingNodes(), RefusesPushes: layout.RefusesPushes(), LimitingZone: layout.LimitingZone(),
	}
	if !out.RefusesPushes {
		out.Room = layout.Room(free)
	}

	// Replicas that aren't confirmed yet are no reason to report that pulls have stopped.
	atBest := s
	atBest.census.Unconfirmed = nil
	if atBest.tolerance().Pulls >= 0 {
		out.PullsCanFail = max(0, out.PullsCanFail)
	}

	zones := make(map[string]bool)
	for _, n := range layout.Nodes() {
		zones[n.Zone] = true
	}
	delete(zones, "")

	for _, zone := range slices.Sorted(maps.Keys(zones)) {
		after := s.stop(func(n model.Node) bool { return n.Zone == zone }).tolerance()
		out.Zones = append(out.Zones, ZoneOutlook{Name: zone, Pushes: after.Pushes >= 0, Pulls: after.Pulls >= 0})
	}

	return out
}
