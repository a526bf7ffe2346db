package main

import (
	"context"

	"github.com/spf13/cobra"

	"pier/api/client"
)

func newCluster() *cobra.Command {
	o := &controlOptions{}

	return o.group("cluster", "Manage the nodes of the cluster",
		"  pier cluster status\n  pier cluster remove node3 --data-dir /var/lib/pier",
		newStatus(o), newInvite(o), newJoin(o), newRemove(o), newDrain(o), newUndrain(o), newSecret(o), newRecover(o),
		newRejoin(o), newLeave(o), newOKToStop(o), newClusterSet(o), newTransfer(o), newCompact(o), newFinalize(o))
}

func newTransfer(o *controlOptions) *cobra.Command {
	return &cobra.Command{
		Use:               "transfer [NODE]",
		Short:             "Make another node the leader",
		Long:              "Without NODE, the cluster chooses the new leader.",
		Example:           "  pier cluster transfer\n  pier cluster transfer node2",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: o.completeNodes,
		RunE: runAction(o, client.TransferLeadership, func(args []string) (client.TransferRequest, string) {
			return client.TransferRequest{Node: optionalArg(args)}, "transferred the leadership"
		}),
	}
}

func newFinalize(o *controlOptions) *cobra.Command {
	return o.asksAbout(o.finalization, &cobra.Command{
		Use:   "finalize",
		Short: "Finish an upgrade, so that its new features can be used",
		Long: "Until an upgrade is finalized, you can restart the nodes with the previous version. The cluster\n" +
			"finalizes an upgrade by itself after all nodes have run the new version for seven days.",
		Example: "  pier cluster finalize",
		Args:    cobra.NoArgs,
		RunE: runAction(o, client.FinalizeUpgrade, func([]string) (client.None, string) {
			return client.None{}, "the upgrade is finalized"
		}),
	})
}

// completeNodes offers the names of the cluster's nodes as shell completions for a command's first argument.
func (o *controlOptions) completeNodes(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	ctx, cancel := context.WithTimeout(context.Background(), completionTimeout)
	defer cancel()

	// PersistentPreRunE normally reads the saved credentials, but cobra doesn't run it for completions.
	o.logins, _ = readLogins()

	status, err := client.GetStatus.Do(ctx, o.client(), client.None{})
	if err != nil || len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}

	var names []string
	for _, n := range status.Nodes {
		names = append(names, n.Name)
	}

	return names, cobra.ShellCompDirectiveNoFileComp
}

// finalization describes `pier cluster finalize`. Scripts need no --yes, because the command only brings forward a step
// that the cluster would take by itself.
func (o *controlOptions) finalization(cmd *cobra.Command, _ []string) (effect, error) {
	status, err := callAPI(cmd, o, client.GetStatus, client.None{})
	if err != nil || status.Upgrade == nil {
		return effect{summary: "no upgrade is waiting to be finalized"}, err
	}

	return effect{
		summary:        "the previous version would no longer open the nodes' data, or restore new backups",
		question:       askToContinue,
		onlyAtTerminal: true,
	}, nil
}
