package admin

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/client"
	"pier/images"
	"pier/images/propose"
	"pier/internal/disk"
	"pier/internal/model"
)

// compareClocks checks a peer's clock against that of the local node. If the clocks agree, peerTime lies between the
// local times at which the request was sent and the response was received.
func compareClocks(localName string, peerTime, sent, received time.Time) client.Finding {
	skew := max(sent.Sub(peerTime), peerTime.Sub(received), 0)
	if skew <= clockWarning {
		return client.Fine(client.ClockCheck, "this node's clock agrees with that of "+localName)
	}

	finding := client.Warning(client.ClockCheck,
		client.Textf("this node's clock differs from that of %s by %s: tokens and certificates may be rejected",
			localName, skew.Round(time.Second)),
		"synchronize both clocks (chrony, systemd-timesyncd)")
	if skew > clockProblem {
		finding.Level = client.LevelProblem
	}
	return finding
}

// quorumRemedy says how to get the quorum back, and how to serve pulls until then.
const quorumRemedy = model.MajorityRemedy +
	"; to serve pulls meanwhile, run `pier cluster serve-stale` on a node that is up"

// checkQuorum checks that this node can reach a majority of the cluster and catch up with it.
func checkQuorum(ctx context.Context, s *httpguard.Session) client.Finding {
	err := s.Wait(ctx, propose.Latest)
	switch {
	case errors.Is(err, images.ErrBehind):
		return client.Warning(client.QuorumCheck, "the cluster has a quorum, but this node lags behind",
			"check the findings about disks; a node that has just come back only needs time to catch up")
	case err != nil:
		return client.Critical(client.QuorumCheck,
			client.Textf("no majority of the nodes is reachable: pushes fail, and so may pulls (%s)",
				apierr.OneLine(err.Error())),
			quorumRemedy)
	}
	return client.Fine(client.QuorumCheck, "a majority of the nodes is reachable")
}

// checkQuorumInStatus is like checkQuorum, for the background checks, which have no session.
func checkQuorumInStatus(status client.Status) client.Finding {
	if !status.Quorum {
		return client.Critical(client.QuorumCheck,
			"no majority of the nodes is reachable: pushes fail, and so may pulls", quorumRemedy)
	}
	return client.Fine(client.QuorumCheck, "a majority of the nodes is reachable")
}

// checkPushes reports that the problems of single nodes add up to a cluster that accepts no pushes. Other checks report
// a lost quorum and a lack of storage nodes.
func checkPushes(status client.Status) []client.Finding {
	if status.Migration != "" {
		return []client.Finding{client.Critical(client.PushesCheck,
			client.Textf("pushes fail, because the data hasn't been migrated: %s", status.Migration),
			"start every node with this version, or remove the dead ones")}
	}

	voters, halted := 0, 0
	for _, node := range status.Nodes {
		if node.LogStalled {
			return []client.Finding{stalledLogFinding(node)}
		}
		if node.Role == "nonvoter" {
			continue
		}

		voters++
		if node.StateHalted || node.StateDamaged {
			halted++
		}
	}

	lacksIntactMajority := halted > 0 && 2*halted >= voters
	lacksDisks := status.Quorum && !status.TakesPushes && !status.RefusesPushes
	if !lacksIntactMajority && !lacksDisks {
		return nil
	}

	return []client.Finding{client.Critical(client.PushesCheck,
		"pushes fail, because too few nodes can store them", "fix the problems of the individual nodes")}
}

func stalledLogFinding(leader client.NodeStatus) client.Finding {
	return client.Critical(client.PushesCheck,
		client.Textf("pushes fail, because the leader %s can't commit changes", leader.Name),
		"check the voters' disks, and that the network between them carries packets as large as their MTU")
}

// checkVersions warns if the nodes run different versions of Pier.
func checkVersions(nodes []model.Node) client.Finding {
	versions := convertAll(nodes, func(n model.Node) string { return n.Version })
	slices.Sort(versions)
	versions = slices.Compact(versions)

	if len(versions) > 1 {
		return client.Warning(client.VersionsCheck,
			client.Textf("the nodes run different versions: %s", apierr.OneLine(strings.Join(versions, ", "))),
			"finish the upgrade; `pier cluster status` shows each node's version")
	}
	return client.Fine(client.VersionsCheck, "all nodes run the same version")
}

// checkUpgrade reminds the administrators of an upgrade that hasn't been finalized.
func checkUpgrade(status client.Status) []client.Finding {
	if status.Upgrade == nil {
		return nil
	}

	return []client.Finding{
		client.Warning(client.UpgradeCheck,
			"the upgrade is not finalized, so the previous release can still open the data", status.Upgrade.NextStep()),
	}
}

// checkRotation warns if a rotation of the cluster secret is waiting for some nodes. If the rotation's status is
// unavailable, there is no finding, because checkQuorum reports the cause.
func (d Doctor) checkRotation(ctx context.Context, requestID string) []client.Finding {
	status, err := d.cluster.SecretStatus(ctx)
	if err != nil {
		d.logFailure("can't get the status of the secret rotation", "request", requestID, "err", err)
		return nil
	}
	return []client.Finding{rotationFinding(status)}
}

func rotationFinding(s client.SecretStatus) client.Finding {
	if len(s.Waiting) == 0 {
		return client.Fine(client.SecretRotationCheck, "no node is holding up a rotation of the cluster secret")
	}
	return client.Warning(client.SecretRotationCheck,
		client.Textf("the rotation of the cluster secret (step %s) is waiting for %s",
			s.Step, apierr.OneLine(strings.Join(s.Waiting, ", "))),
		"start those nodes or remove them; `pier cluster secret status` shows what is blocking each node")
}

// checkSickNodes reports the broken links and the slow or hung disks that the status has found.
func checkSickNodes(status client.Status) []client.Finding {
	var findings []client.Finding
	for _, member := range status.Nodes {
		add := func(finding client.Finding) {
			finding.Node = member.Name
			findings = append(findings, finding)
		}

		if len(member.Unreachable) > 0 {
			add(client.Problem(client.ReachCheck,
				client.Textf("this node can't reach the cluster port of %s", strings.Join(member.Unreachable, ", ")),
				"check the firewalls and the routes between these nodes"))
		}
		if isSilent := member.Version == ""; isSilent && member.DiskFault != "" {
			add(client.Problem(client.WritesCheck,
				client.Textf("the node can't accept pushes: %s", member.DiskFault), disk.Remedy(disk.ErrHangs)))
		}
		if member.DiskSlow && member.DiskFault == "" {
			add(client.Warning(client.WritesCheck,
				"the disk is slow", "check the disk, and look for other programs that use it"))
		}
	}

	return findings
}

// checkVirtualIPs reports the virtual IP addresses that don't lead to exactly one node.
func checkVirtualIPs(status client.Status) []client.Finding {
	var findings []client.Finding
	for address, holders := range status.MisplacedVirtualIPs {
		finding := client.Critical(client.VirtualIPCheck,
			client.Textf("no responding node holds the virtual IP address %s", address),
			"check that keepalived runs on each node, and that nothing else in the network uses its VRRP router ID")
		if len(holders) > 0 {
			finding = client.Problem(client.VirtualIPCheck,
				client.Textf("several nodes hold the virtual IP address %s: %s", address, strings.Join(holders, ", ")),
				"restart keepalived on these nodes with the same configuration, and let their firewalls accept VRRP")
		}
		findings = append(findings, finding)
	}

	return findings
}

// checkSilentMembers warns about members that have not started since they joined. They appear in the cluster's status,
// but are not yet among the nodes recorded in the replicated state.
func checkSilentMembers(status client.Status, nodes []model.Node) []client.Finding {
	var findings []client.Finding
	for _, member := range status.Nodes {
		hasStarted := slices.ContainsFunc(nodes, func(n model.Node) bool { return string(n.ID) == member.ID })
		if hasStarted {
			continue
		}

		finding := client.Warning(client.ReachCheck,
			client.Textf("this node joined but has not started since; the other nodes expect it at %s", member.Cluster),
			client.Textf("check that the node is reachable at its cluster-advertise address, "+
				"or remove it with `pier cluster remove %s`",
				member.ID))
		finding.Node = cmp.Or(member.Name, member.ID)
		findings = append(findings, finding)
	}
	return findings
}
