package admin

import (
	"cmp"
	"slices"
	"strings"

	"pier/api/client"
)

// checkPlacement warns where the cluster's zones, capacities and replicas provide less fault tolerance than the
// operator probably expects.
func checkPlacement(s client.Status) []client.Finding {
	isHaltedSelf := func(n client.NodeStatus) bool { return n.Name == s.Name && n.StateHalted }
	if slices.ContainsFunc(s.Nodes, isHaltedSelf) {
		return nil // Such a node can't judge its cluster.
	}

	findings := slices.Concat(checkConfirmedReplicas(s), checkReplicas(s), checkTwoVoters(s), checkZoneFailures(s))

	for _, zone := range s.Zones {
		if zone.Limits {
			findings = append(findings, client.Warning(client.ZoneCapacityCheck,
				client.Textf("the capacity of zone %s limits the cluster: "+
					"once that zone is full, new layers are replicated to fewer zones", zone.Name),
				"add nodes or disks to that zone, until the zones have about the same capacity"))
		}
	}

	// The zone of a cache node that never votes affects neither the placement of replicas nor the choice of voters.
	usesZones := slices.ContainsFunc(s.Nodes, func(node client.NodeStatus) bool {
		return node.Zone != "" && (node.Capacity > 0 || !node.NeverVotes)
	})
	for _, node := range s.Nodes {
		if usesZones && node.Zone == "" {
			finding := client.Warning(client.ZoneCheck,
				"this node has no zone, so Pier assumes that it fails independently of all other nodes",
				"restart the node with --zone")
			finding.Node = cmp.Or(node.Name, node.ID)
			findings = append(findings, finding)
		}
	}
	return findings
}

// checkConfirmedReplicas reports whether all layers have as many confirmed replicas as the settings require.
func checkConfirmedReplicas(s client.Status) []client.Finding {
	const check = client.RedundancyCheck
	const remedy = "stop no more nodes; `pier cluster status` shows which nodes are down, full or still copying"

	switch {
	case len(s.Nodes) == 0:
		return nil
	case s.LacksLayers:
		return []client.Finding{client.Critical(check, "some layers may have no replica on any reachable node", remedy)}
	case s.UnderReplicated:
		return []client.Finding{client.Warning(check,
			"some layers have too few replicas, or have all of them in one zone", remedy)}
	case s.ReplicasUnknown:
		return []client.Finding{client.Warning(check, "some nodes have not confirmed their replicas yet", remedy)}
	}

	return []client.Finding{client.Fine(check, "the nodes have confirmed all replicas")}
}

// checkReplicas reports replication settings that need more storage nodes than the cluster has, or that don't protect
// a push against the loss of a zone.
func checkReplicas(s client.Status) []client.Finding {
	const remedy = "add storage nodes, or lower the number of replicas with `pier cluster set --replicas`"

	switch {
	case s.RefusesPushes:
		return []client.Finding{client.Critical(client.ReplicasCheck,
			client.Textf("pushes are refused, since there are too few storage nodes; "+
				"nodes needed: %d more", s.MissingNodes),
			remedy)}
	case s.MissingNodes > 0 && len(s.Nodes) > 0:
		return []client.Finding{client.Warning(client.ReplicasCheck,
			client.Textf("layers have fewer replicas than configured; nodes needed: %d more", s.MissingNodes),
			remedy)}
	case s.HasOneCopy() && len(s.Zones) > 0:
		return []client.Finding{client.Warning(client.ReplicasCheck,
			"a push waits for only one replica, so an acknowledged push may not survive the loss of a zone",
			"raise the replicas and the write quorum to 2 or more with `pier cluster set`")}
	}
	return nil
}

// checkTwoVoters warns of a cluster that depends on both of its voters, and so fails more often than a single node.
func checkTwoVoters(s client.Status) []client.Finding {
	isNonvoter := func(node client.NodeStatus) bool { return node.Role == "nonvoter" }
	if voters := slices.DeleteFunc(slices.Clone(s.Nodes), isNonvoter); len(voters) != 2 {
		return nil
	}

	return []client.Finding{client.Warning(client.TwoVotersCheck,
		"only two nodes vote, so pushes stop if either of them fails",
		"add a third voting node; `pier cluster invite` prints its invite")}
}

// checkZoneFailures warns if a healthy multi-zone cluster would stop accepting pushes after losing a single zone. Zones
// that contain only cache nodes or non-voting nodes don't make a cluster multi-zone, because nobody expects the cluster
// to fail over to such a zone.
func checkZoneFailures(s client.Status) []client.Finding {
	zones := make(map[string]bool)
	for _, node := range s.Nodes {
		if node.Capacity > 0 && !node.NeverVotes {
			zones[cmp.Or(node.Zone, node.ID)] = true
		}
	}

	var critical []string
	for _, zone := range s.Zones {
		if !zone.PushesSurvive {
			critical = append(critical, zone.Name)
		}
	}

	if !s.Healthy || len(zones) < 2 || len(critical) == 0 {
		return nil
	}

	names := strings.Join(critical, ", ")
	if len(zones) == 2 {
		return []client.Finding{client.Warning(client.ZonesCheck,
			client.Textf("two zones are not enough: pushes stop if one of these fails: %s", names),
			"add a storage node in a third zone, or run the nodes of the second zone with --voter=false")}
	}
	return []client.Finding{client.Warning(client.ZonesCheck,
		client.Textf("pushes stop if one of these zones fails: %s", names),
		"run `pier cluster set --replicas 3 --write-quorum 0`, and let at least three nodes vote (max-voters)")}
}
