package admin

import (
	"cmp"
	"slices"

	"pier/api/client"
	"pier/cluster"
)

// describeCluster converts a status for clients.
func describeCluster(s cluster.Status) client.Status {
	out := client.Status{
		ClusterID: s.ClusterID, Name: s.Name, Leader: string(s.Leader), Term: s.Term, Quorum: s.Quorum,
		Healthy: s.Healthy, TakesPushes: s.Quorum && s.CanFail >= 0, CanFail: max(0, s.CanFail),
		LacksLayers: s.PullsCanFail < 0, PullsCanFail: max(0, s.PullsCanFail),
		Replicas: s.Replicas, WriteQuorum: s.WriteQuorum, Room: s.Room,
		MissingNodes: s.MissingNodes, RefusesPushes: s.RefusesPushes, Copying: describeCopying(s.Nodes),
		Nodes:    make([]client.NodeStatus, 0, len(s.Nodes)),
		Problems: s.Problems, UnderReplicated: s.UnderReplicated, ReplicasUnknown: s.ReplicasUnknown,
	}
	if s.SettingsDecided {
		out.Settings = (*client.Replication)(&s.Settings)
	}

	for _, n := range s.Nodes {
		out.Nodes = append(out.Nodes, client.NodeStatus{
			ID: string(n.ID), Name: n.Name, API: n.API, Cluster: n.Cluster, Role: n.Role, State: n.State,
			Draining: n.Draining, NotVoting: n.NotVoting, WaitingFor: n.WaitingFor,
			AppliedIndex: n.AppliedIndex, Blobs: n.Blobs, BlobsMissing: n.BlobsMissing, Bytes: n.Bytes,
			DiskFree: n.DiskFree, DiskFull: n.Full, DiskFault: n.DiskFault, Version: n.Version, Started: n.Started,
			Zone: n.Zone, Capacity: n.Capacity, NeverVotes: n.NonVoter,
			MissingBytes: n.MissingBytes, Surplus: n.Surplus, Displaced: n.Displaced, CacheBytes: n.CacheBytes,
		})
	}
	slices.SortStableFunc(out.Nodes, func(a, b client.NodeStatus) int { return cmp.Compare(a.Zone, b.Zone) })
	for _, z := range s.Zones {
		zone := client.ZoneStatus{
			Name: z.Name, PushesSurvive: z.Pushes && s.Quorum, PullsSurvive: z.Pulls, Limits: z.Name == s.LimitingZone,
		}
		for _, n := range s.Nodes {
			if n.Zone == z.Name {
				zone.Nodes, zone.Capacity = zone.Nodes+1, zone.Capacity+n.Capacity
			}
		}
		out.Zones = append(out.Zones, zone)
	}
	return out
}

// describeCopying returns nil if all copies are in place.
func describeCopying(nodes []cluster.NodeStatus) *client.Copying {
	var left client.Copying
	var stored int64
	for _, n := range nodes {
		left.Missing += n.BlobsMissing
		left.MissingBytes += n.MissingBytes
		left.Surplus += n.Surplus - n.Displaced // a substitute keeps the replica of a full node for good
		stored += n.Bytes
	}
	left.Surplus = max(0, left.Surplus)

	silent := slices.ContainsFunc(nodes, func(n cluster.NodeStatus) bool { return n.Version == "" })
	if left.Missing == 0 && (left.Surplus == 0 || silent) { // the surplus then waits for a node, and not for copying
		return nil
	}
	left.Percent = int(100 * stored / max(1, stored+left.MissingBytes))
	return &left
}
