package doctor

import (
	"context"
	"slices"
	"strings"

	"pier/api/client"
	"pier/cluster"
	"pier/internal/model"
)

func (d *Doctor) checkMembership() client.Finding {
	const check = "membership"
	if err := d.Cluster.MembershipError(); err != nil {
		return client.Problem(check, err.Error(), cluster.StartAnew)
	}
	select {
	case <-d.Cluster.Ready():
		if !d.Cluster.Voting() {
			return client.Warning(check,
				cluster.ErrOutdatedDisk.Error()+"; it does not vote until every other voter has answered",
				model.MajorityRemedy)
		}
		return client.Fine(check, "the node is a member of its cluster")
	default:
		remedy := "its log names the nodes that it waits for"
		if fault := d.Cluster.JoinFault(); fault != nil {
			remedy = fault.Error()
		}
		return client.Warning(check, "the node has not joined its cluster yet", remedy)
	}
}

// checkStrangers finds a second cluster, for example after `pier cluster recover` while most nodes were only cut off.
func (d *Doctor) checkStrangers(ctx context.Context) client.Finding {
	const check = "other-cluster"
	clusters, secrets := d.Cluster.Strangers(ctx)
	switch {
	case len(clusters) > 0:
		return client.Problem(check,
			"another cluster with other images runs at "+strings.Join(clusters, ", ")+", and clients may reach either",
			"copy the images that you need from one of the two; then stop its nodes, run `pier cluster rejoin` on them, and start them")
	case len(secrets) > 0:
		return client.Problem(check, "nodes with another cluster secret run at "+strings.Join(secrets, ", "),
			"copy cluster.secret from a node with the current images to the nodes that lack these images, and restart them")
	}
	return client.Finding{}
}

func (d *Doctor) checkGossip(ctx context.Context) client.Finding {
	const check = "gossip"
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
	return client.Warning(check, "UDP does not work to "+strings.Join(names, ", ")+", so failures are noticed later",
		"open the cluster port for UDP as for TCP, in both directions")
}
