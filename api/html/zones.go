package html

import "slices"

// Zone is a group of nodes that fail together. PushesSurvive and PullsSurvive say what goes on working without it.
type Zone struct {
	Name                        string
	PushesSurvive, PullsSurvive bool
}

// Copying is the work that is left, see client.Copying.
type Copying struct {
	Missing, MissingBytes, Surplus int64
	Percent                        int
}

// Replication holds the cluster-wide settings for layers, see client.Replication.
type Replication struct{ Replicas, WriteQuorum int }

// NodeGroup has the nodes of a zone, or those without one.
type NodeGroup struct {
	Zone
	Nodes []Node
}

// Groups returns the nodes by zone. Those without a zone come first.
func (c Cluster) Groups() (groups []NodeGroup) {
	for _, z := range append([]Zone{{}}, c.Zones...) {
		nodes := slices.DeleteFunc(slices.Clone(c.Nodes), func(n Node) bool { return n.Zone != z.Name })
		if len(nodes) > 0 {
			groups = append(groups, NodeGroup{z, nodes})
		}
	}
	return groups
}
