package main

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
)

func newCluster() *cobra.Command {
	o := &controlOptions{}
	return o.group("cluster", "Manage the nodes of the cluster",
		"  pier cluster status\n  pier cluster remove node3 --data-dir /var/lib/pier",
		newStatus(o), newInvite(o), newJoin(o), newRemove(o), newDrain(o), newUndrain(o), newSecret(o), newRecover(o),
		newRejoin(o), newLeave(o), newOKToStop(o), newClusterSet(o),
		&cobra.Command{
			Use: "transfer [NODE]", Short: "Make another node the leader", Args: cobra.MaximumNArgs(1),
			ValidArgsFunction: o.completeNodes,
			Long:              "Without NODE, the cluster chooses one.",
			Example:           "  pier cluster transfer\n  pier cluster transfer node2",
			RunE: runAction(o, client.TransferLeadership, func(args []string) (client.TransferRequest, string) {
				return client.TransferRequest{Node: strings.Join(args, "")}, "transferred the leadership"
			}),
		},
	)
}

// completeNodes completes the names of nodes in a shell.
func (o *controlOptions) completeNodes(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	o.logins, _ = readLogins() // completion skips PersistentPreRunE, which reads them
	var names []string
	if s, err := client.GetStatus.Do(ctx, o.client(), client.None{}); err == nil && len(args) == 0 {
		for _, n := range s.Nodes {
			names = append(names, n.Name)
		}
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}
