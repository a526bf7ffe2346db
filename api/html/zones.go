package html

import (
	"slices"

	"pier/api/client"
)

// NodeGroup has the nodes of a zone, or those without one.
type NodeGroup struct {
	client.ZoneStatus
	Nodes []Node
}

// Groups returns the nodes by zone. Those without a zone come first.
func (c Cluster) Groups() (groups []NodeGroup) {
	for _, z := range append([]client.ZoneStatus{{}}, c.Zones...) {
		nodes := slices.DeleteFunc(c.Members(), func(n Node) bool { return n.Zone != z.Name })
		if len(nodes) > 0 {
			groups = append(groups, NodeGroup{z, nodes})
		}
	}
	return groups
}
