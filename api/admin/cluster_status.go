package admin

import (
	"cmp"
	"slices"

	"pier/api/client"
	"pier/cluster/health"
)

// describeCluster converts the cluster's status to its API representation, with the nodes sorted by zone.
func describeCluster(s health.Status) client.Status {
	nodes := convertAll(s.Nodes, func(n health.NodeStatus) client.NodeStatus { return describeNode(s, n) })
	slices.SortStableFunc(nodes, func(a, b client.NodeStatus) int { return cmp.Compare(a.Zone, b.Zone) })

	status := client.Status{
		ClusterID:       s.ClusterID,
		Name:            s.Name,
		Leader:          string(s.Leader),
		Term:            s.Term,
		Quorum:          s.Quorum,
		Healthy:         s.Healthy,
		TakesPushes:     s.Quorum && s.CanFail >= 0,
		CanFail:         max(0, s.CanFail),
		RefusesPulls:    s.RefusesPulls,
		LacksLayers:     s.LayersCanFail < 0,
		LayersCanFail:   max(0, s.LayersCanFail),
		PullsCanFail:    max(0, s.PullsCanFail),
		Replicas:        s.Replicas,
		WriteQuorum:     s.WriteQuorum,
		Room:            s.Room,
		MissingNodes:    s.MissingNodes,
		RefusesPushes:   s.RefusesPushes,
		Copying:         describeCopying(s.Nodes),
		Nodes:           nodes,
		Zones:           describeZones(s),
		Problems:        s.Problems,
		UnderReplicated: s.UnderReplicated,
		ReplicasUnknown: s.ReplicasUnknown,

		MisplacedVirtualIPs: s.MisplacedVirtualIPs(),
	}
	if s.SettingsDecided {
		status.Settings = (*client.Replication)(&s.Settings)
	}
	return status
}

func describeNode(s health.Status, n health.NodeStatus) client.NodeStatus {
	if hasResponded := n.Version != ""; !hasResponded {
		n.Blobs = client.NotComputed
		n.BlobsMissing = client.NotComputed
		n.Bytes = client.NotComputed
		n.DiskFree = client.NotComputed
	}

	return client.NodeStatus{
		ID:           string(n.ID),
		Name:         n.Name,
		API:          n.API,
		Cluster:      n.Cluster,
		Role:         n.Role,
		State:        n.State,
		Draining:     n.Draining,
		LogStalled:   n.LogStalled,
		NotVoting:    n.NotVoting,
		WaitingFor:   s.WaitingFor(n.ID),
		AppliedIndex: n.AppliedIndex,
		Version:      n.Version,
		Started:      n.Started,
		Zone:         n.Zone,
		NeverVotes:   n.NonVoter,
		ServesStale:  n.ServesStale,
		Unreachable:  convertAll(s.Unreachable(n), func(m health.Member) string { return m.Name }),

		Capacity:     n.Capacity,
		Blobs:        n.Blobs,
		BlobsMissing: n.BlobsMissing,
		Bytes:        n.Bytes,
		MissingBytes: n.MissingBytes,
		Surplus:      n.Surplus,
		Displaced:    n.Displaced,
		CacheBytes:   n.CacheBytes,
		DiskFree:     n.DiskFree,
		DiskFull:     n.Full,
		DiskFault:    n.DiskFault,
		DiskSlow:     n.SlowDisk,

		StateBytes:       n.StateBytes,
		Compacting:       n.Compacting,
		CompactionFailed: n.CompactionFailed,
		StateDamaged:     n.StateDamaged,
		StateHalted:      n.StateHalted,
		StateDisputed:    n.StateDisputed,
		StateAgreed:      n.StateAgreed,
	}
}

func describeZones(s health.Status) []client.ZoneStatus {
	var zones []client.ZoneStatus
	for _, z := range s.Zones {
		zone := client.ZoneStatus{
			Name:          z.Name,
			PushesSurvive: z.Pushes && s.Quorum && s.CanFail >= 0,
			PullsSurvive:  z.Pulls,
			LayersSurvive: z.Layers,
			Limits:        z.Name == s.LimitingZone,
		}

		for _, node := range s.Nodes {
			if node.Zone == z.Name {
				zone.Nodes++
				zone.Capacity += node.Capacity
			}
		}
		zones = append(zones, zone)
	}
	return zones
}

// describeCopying sums up the replication work that the nodes still have to do. It returns nil if there is none.
func describeCopying(nodes []health.NodeStatus) *client.Copying {
	var remaining client.Copying
	var storedBytes int64
	for _, node := range nodes {
		storedBytes += node.Bytes
		remaining.Missing += node.BlobsMissing
		remaining.MissingBytes += node.MissingBytes

		// Replicas that other nodes store on behalf of a full node stay where they are, so they aren't pending work.
		remaining.Surplus += node.Surplus - node.Displaced
	}
	remaining.Surplus = max(0, remaining.Surplus)

	// While a node is unreachable, surplus replicas are waiting for it to return, not for a transfer to finish.
	anyUnreachable := slices.ContainsFunc(nodes, func(n health.NodeStatus) bool { return n.Version == "" })
	isRebalancing := remaining.Surplus > 0 && !anyUnreachable
	if remaining.Missing == 0 && !isRebalancing {
		return nil
	}

	remaining.Percent = int(100 * storedBytes / max(1, storedBytes+remaining.MissingBytes))
	return &remaining
}
