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
	Zones                 []ZoneOutlook // the named zones, sorted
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

func newOutlook(
	nodes []model.Node, cfg model.Replication, health map[model.NodeID]placement.Health,
	free map[model.NodeID]int64,
) Outlook {
	layout := placement.New(nodes, cfg)
	storing, zones := 0, make(map[string]bool)
	for _, n := range nodes {
		if zones[n.Zone] = true; n.Capacity > 0 {
			storing++
		}
	}
	delete(zones, "")
	now := layout.Tolerance(health)
	out := Outlook{
		CanFail: now.Pushes, PullsCanFail: now.Pulls, Replicas: layout.Replicas(), WriteQuorum: layout.Quorum(),
		MissingNodes: max(0, max(1, cfg.Replicas)-storing), Room: layout.Room(free), LimitingZone: layout.LimitingZone(),
	}
	if out.RefusesPushes = out.MissingNodes > 0 && storing < len(nodes); out.RefusesPushes {
		out.CanFail, out.Room = -1, 0
	}
	for _, zone := range slices.Sorted(maps.Keys(zones)) {
		after := layout.ToleranceWithout(zone, health)
		out.Zones = append(out.Zones, ZoneOutlook{zone, after.Pushes >= 0 && !out.RefusesPushes, after.Pulls >= 0})
	}
	return out
}

// LocalOutlook returns the Outlook without asking other nodes. It takes all nodes for healthy unless gossip has
// declared them dead, and has no Room.
func (n *node) LocalOutlook() Outlook {
	nodes, health := n.Nodes(), make(map[model.NodeID]placement.Health)
	for _, m := range nodes {
		health[m.ID] = placement.Health{Serves: m.Up, Stores: m.Up, Elects: m.Up}
	}
	return newOutlook(nodes, n.Replication(), health, nil)
}
