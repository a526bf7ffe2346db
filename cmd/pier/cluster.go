package main

import (
	"github.com/spf13/cobra"

	"pier/api/client"
)

func newCluster() *cobra.Command {
	s := &controlOptions{completions: Completions{"NODE": nodeNames}}

	return s.group("cluster", "Manage the nodes of the cluster",
		"  pier cluster status\n  pier cluster remove node3 --data-dir /var/lib/pier",
		newStatus(s), newInvite(s), newJoin(s), newRemove(s), newDrain(s), newUndrain(s), newSecret(s), newRecover(s),
		newRejoin(s), newLeave(s), newOKToStop(s), newClusterSet(s), newTransfer(s), newCompact(s), newFinalize(s))
}

func newTransfer(s *controlOptions) *cobra.Command {
	return &cobra.Command{
		Use:     "transfer [NODE]",
		Short:   "Make another node the leader",
		Long:    "Without NODE, the cluster chooses the new leader.",
		Example: "  pier cluster transfer\n  pier cluster transfer node2",
		Args:    cobra.MaximumNArgs(1),
		RunE: runAction(s, client.TransferLeadership, func(args []string) (client.TransferRequest, string) {
			return client.TransferRequest{Node: optionalArg(args)}, "transferred the leadership"
		}),
	}
}

func newFinalize(s *controlOptions) *cobra.Command {
	return s.asksAbout(finalization, &cobra.Command{
		Use:   "finalize",
		Short: "Finish an upgrade, so that its new features can be used",
		Long: "Until an upgrade is finalized, you can restart the nodes with the previous version. The cluster\n" +
			"finalizes an upgrade by itself after all nodes have run the new version for seven days.",
		Example: "  pier cluster finalize",
		Args:    cobra.NoArgs,
		RunE: runAction(s, client.FinalizeUpgrade, func([]string) (client.None, string) {
			return client.None{}, "the upgrade is finalized"
		}),
	})
}

// nodeNames returns the names of the cluster's nodes as shell completions.
func nodeNames(s *controlOptions, _ string) (names []string) {
	status, _ := callAPI(s, client.GetStatus, client.None{})
	for _, n := range status.Nodes {
		names = append(names, n.Name)
	}

	return names
}

// finalization describes `pier cluster finalize`. Scripts need no --yes, because the command only brings forward a step
// that the cluster would take by itself.
func finalization(s *controlOptions, _ []string) (effect, error) {
	status, err := callAPI(s, client.GetStatus, client.None{})
	if err != nil || status.Upgrade == nil {
		return effect{summary: "no upgrade is waiting to be finalized"}, err
	}

	return effect{
		summary:        "the previous version would no longer open the nodes' data, or restore new backups",
		question:       askToContinue,
		onlyAtTerminal: true,
	}, nil
}
