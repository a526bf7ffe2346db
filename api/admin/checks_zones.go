package admin

import (
	"cmp"
	"slices"
	"strings"

	"pier/api/client"
)

// checkPlacement finds zones, capacities and replicas that give less than they seem to.
func checkPlacement(s client.Status) []client.Finding {
	out := slices.Concat(checkConfirmedReplicas(s), checkReplicas(s), checkZoneFailures(s))
	for _, z := range s.Zones {
		if z.Limits {
			out = append(out, client.Warning("zone-capacity",
				client.Textf("the capacity of zone %s limits the cluster: when it is full, new layers are in fewer "+
					"zones", z.Name),
				"add nodes or disks to that zone, until the zones have about the same capacity"))
		}
	}
	for _, n := range s.Nodes {
		if n.Zone == "" && len(s.Zones) > 0 {
			f := client.Warning("zone", "it has no zone, so Pier assumes that it fails independently of all other nodes",
				"restart it with --zone")
			out = append(out, attributeTo(cmp.Or(n.Name, n.ID), []client.Finding{f})...)
		}
	}
	return out
}

// checkConfirmedReplicas finds layers that are less safe than the settings intend.
func checkConfirmedReplicas(s client.Status) []client.Finding {
	const check = "redundancy"
	const remedy = "stop no more nodes; `pier cluster status` shows which nodes are down, full or still copying"

	switch {
	case len(s.Nodes) == 0:
		return nil
	case s.LacksLayers:
		return []client.Finding{client.Problem(check, "some layers may have no replica on the nodes that answer", remedy)}
	case s.UnderReplicated:
		return []client.Finding{client.Warning(check,
			"some layers have too few replicas, or have all of them in one zone", remedy)}
	case s.ReplicasUnknown:
		return []client.Finding{client.Warning(check, "some nodes have not confirmed their replicas yet", remedy)}
	}

	return []client.Finding{client.Fine(check, "the nodes have confirmed all replicas")}
}

func checkReplicas(s client.Status) []client.Finding {
	const remedy = "add nodes with a capacity, or lower the setting with `pier cluster set --replicas`"
	switch {
	case s.RefusesPushes:
		return []client.Finding{client.Problem("replicas",
			client.Textf("pushes are refused, since too few nodes have a capacity; nodes needed: %d more", s.MissingNodes),
			remedy)}
	case s.MissingNodes > 0 && len(s.Nodes) > 0:
		return []client.Finding{client.Warning("replicas",
			client.Textf("layers have fewer copies than the setting replicas asks for; nodes needed: %d more", s.MissingNodes),
			remedy)}
	case s.HasOneCopy() && len(s.Zones) > 0:
		return []client.Finding{client.Warning("replicas",
			"a push waits for only one copy, so an acknowledged push may not survive the loss of a zone",
			"raise the replicas and the write quorum to 2 or more with `pier cluster set`")}
	}
	return nil
}

// checkZoneFailures finds zones that the cluster can't lose although all its nodes work. Zones of caches and of nodes
// that never vote don't count: the operator doesn't expect the cluster to go on there.
func checkZoneFailures(s client.Status) []client.Finding {
	zones := make(map[string]bool)
	for _, n := range s.Nodes {
		if n.Capacity > 0 && !n.NeverVotes {
			zones[cmp.Or(n.Zone, n.ID)] = true
		}
	}
	var needed []string
	for _, z := range s.Zones {
		if !z.PushesSurvive {
			needed = append(needed, z.Name)
		}
	}
	if !s.Healthy || len(zones) < 2 || len(needed) == 0 {
		return nil
	}
	if len(zones) == 2 {
		return []client.Finding{client.Warning("zones",
			client.Textf("two zones are not enough: pushes stop if one of these fails: %s",
				strings.Join(needed, ", ")),
			"add a node with a capacity in a third zone, or run the nodes of the second zone with --voter=false")}
	}
	return []client.Finding{client.Warning("zones",
		client.Textf("pushes stop if one of these zones fails: %s", strings.Join(needed, ", ")),
		"run `pier cluster set --replicas 3 --write-quorum 0`, and let at least three nodes vote (max-voters)")}
}
