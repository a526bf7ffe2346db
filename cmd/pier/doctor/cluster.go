package doctor

import (
	"context"
	"slices"
	"strings"

	"pier/api/client"
	"pier/cluster"
	"pier/cluster/health"
	"pier/internal/disk"
)

// checkMembership checks that the node has joined its cluster, and that nothing keeps it from voting.
func (d *Doctor) checkMembership() client.Finding {
	const (
		check       = client.MembershipCheck
		startVoters = "start the voters that are down; `pier cluster status` shows them"
	)

	if err := d.Cluster.MembershipError(); err != nil {
		return client.Problem(check, err.Error(), cluster.RejoinAdvice)
	}

	reason := d.Cluster.NotVoting()
	diskErr := d.Cluster.DiskFailure()
	switch {
	case d.State.Halted() != nil:
		return client.Finding{} // checkStateVerified explains why the node doesn't vote.
	case diskErr != nil:
		return client.Warning(check, client.Textf("the node does not vote: %s", reason), disk.Remedy(diskErr))
	case reason != "":
		return client.Warning(check, client.Textf("the node does not vote: %s", reason), startVoters)
	case d.Cluster.IsReady():
		return client.Fine(check, "the node is a member of its cluster")
	case len(d.Cluster.Members()) > 0:
		return client.Warning(check, "the node has started, and its cluster has not confirmed that yet", startVoters)
	}

	remedy := "the node's log shows which nodes it is waiting for"
	if err := d.Cluster.JoinFault(); err != nil {
		remedy = err.Error()
	}

	return client.Warning(check, "the node has not joined its cluster yet", remedy)
}

// checkVoters warns if the cluster has more voters than --max-voters allows. That happens after the setting is lowered,
// because the leader doesn't demote voters that are running.
func (d *Doctor) checkVoters() client.Finding {
	voters := slices.DeleteFunc(d.Cluster.Members(), func(m health.Member) bool {
		return m.Role == "nonvoter" || !m.Up
	})
	if len(voters) <= d.Config.MaxVoters {
		return client.Finding{}
	}

	return client.Warning(client.MaxVotersCheck,
		client.Textf("%d nodes vote, but --max-voters is %d", len(voters), d.Config.MaxVoters),
		"only a voter that is down loses its vote; stop one for a minute, or raise the setting")
}

// checkDNS warns if DNS fails to resolve the host names of cluster nodes.
func (d *Doctor) checkDNS(ctx context.Context) client.Finding {
	names := d.Cluster.Unresolved(ctx)
	if len(names) == 0 {
		return client.Finding{}
	}

	return client.Warning(client.DNSCheck,
		client.Textf("names that don't resolve: %s; the node uses the addresses that it remembers",
			strings.Join(names, ", ")),
		"repair DNS; until then the node can't find a peer whose address changes")
}

// checkSplitBrain detects a split brain, in which known nodes belong to a different cluster or use a different secret.
// This can happen if someone runs `pier cluster recover` while the other nodes are only unreachable, not lost.
func (d *Doctor) checkSplitBrain(ctx context.Context) client.Finding {
	const check = client.OtherClusterCheck

	clusters, secrets := d.Cluster.Strangers(ctx)
	switch {
	case len(clusters) > 0:
		return client.Critical(check,
			client.Textf("another cluster with other images runs at %s, and clients may reach either",
				strings.Join(clusters, ", ")),
			"copy the images that you need from one of the two; "+
				"then stop its nodes, run `pier cluster rejoin` on them, and start them")

	case len(secrets) > 0:
		return client.Problem(check,
			client.Textf("nodes with another cluster secret run at %s", strings.Join(secrets, ", ")),
			"copy cluster.secret from a node with the current images to the nodes that lack these images, "+
				"and restart them")
	}

	return client.Finding{}
}

// checkGossip checks that UDP packets, which gossip uses to detect failures, reach all nodes that are up.
func (d *Doctor) checkGossip(ctx context.Context) client.Finding {
	const check = client.GossipCheck

	unreachable := d.Cluster.UDPUnreachable(ctx)
	if len(unreachable) == 0 {
		return client.Fine(check, "UDP works to every node that is up")
	}

	var names []string
	for _, m := range d.Cluster.Members() {
		if slices.Contains(unreachable, m.ID) {
			names = append(names, m.Name)
		}
	}

	return client.Warning(check,
		client.Textf("UDP does not work to %s, so failures are noticed later", strings.Join(names, ", ")),
		"open the cluster port for UDP as well as TCP, in both directions")
}

// checkFlags warns about each flag that has no effect because a cluster-wide setting overrides it.
func (d *Doctor) checkFlags() []client.Finding {
	var findings []client.Finding
	for _, flag := range d.Cluster.IgnoredFlags() {
		findings = append(findings, client.Warning(client.SettingsCheck,
			client.Textf("the node was started with --%s %d, but uses the cluster's value, %d",
				flag.Name, flag.Value, flag.InUse),
			"remove the flag, or change the cluster's setting with `pier cluster set`"))
	}

	return findings
}
