package html

import (
	"slices"

	"pier/api/client"
)

// NodeGroup holds the nodes in one zone. Nodes that have no zone form a group with an empty name.
type NodeGroup struct {
	client.ZoneStatus
	Nodes []Node
}

// Groups returns the nodes grouped by zone, starting with the nodes that have no zone. It omits empty groups.
func (c Cluster) Groups() []NodeGroup {
	var noZone client.ZoneStatus
	zones := append([]client.ZoneStatus{noZone}, c.Zones...)

	var groups []NodeGroup
	for _, zone := range zones {
		nodes := slices.DeleteFunc(c.Members(), func(node Node) bool { return node.Zone != zone.Name })
		if len(nodes) > 0 {
			groups = append(groups, NodeGroup{ZoneStatus: zone, Nodes: nodes})
		}
	}
	return groups
}
