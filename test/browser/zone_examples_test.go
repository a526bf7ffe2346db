//go:build browser

package browser

import "pier/api/html"

// zonedCluster has three racks and a cache. One node has just got a larger disk.
func zonedCluster() html.Cluster {
	c := html.Cluster{
		TakesPushes: true, CanFail: 2, PullsCanFail: 2, Replicas: 3, Room: 820 << 30, UsesCapacities: true, MayCheck: true,
		Checked: true, Passed: 84, Copying: &html.Copying{Missing: 1238, MissingBytes: 41 << 30, Surplus: 1238, Percent: 96},
		UnderReplicated: true, Settings: &html.Replication{Replicas: 3},
	}
	for _, zone := range []string{"office", "rack-1", "rack-2", "rack-3"} {
		c.Zones = append(c.Zones, html.Zone{Name: zone, PushesSurvive: true, PullsSurvive: true})
	}
	for i, name := range []string{"willow", "alder", "birch", "cedar", "elm", "fir", "oak"} {
		c.Nodes = append(c.Nodes, html.Node{
			Name: name, Address: name + ":5000", Version: "0.9.0", State: "up", Leader: i == 1, Self: i == 3,
			Zone: c.Zones[(i+1)/2].Name, Capacity: 950 << 30, Free: 410 << 30, Blobs: int64(5200 + 17*i), Started: ago(23 * day),
		})
	}
	c.Nodes[0].Capacity, c.Nodes[0].NeverVotes, c.Nodes[0].Cached = 0, true, 87<<30
	c.Nodes[4].State, c.Nodes[4].Missing, c.Nodes[4].Capacity = "behind", 1238, 2<<40
	return c
}
