package cluster

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// NewCluster returns the `pier cluster` command.
func NewCluster() *cobra.Command {
	s := &cli.Session{Completions: cli.Completions{"NODE": nodeNames}}

	return s.Group("cluster", "Add, drain and remove nodes; manage certificates and upgrades",
		"  pier cluster status\n  pier cluster remove node3 --data-dir /var/lib/pier",
		newStatus(s), newInvite(s), newJoin(s), newRemove(s), newDrain(s), newUndrain(s), newSecret(s), newRecover(s),
		newRejoin(s), newLeave(s), newOKToStop(s), newClusterSet(s), newTransfer(s), newCompact(s), newFinalize(s))
}

func newTransfer(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "transfer [NODE]",
		Short:   "Make another node the leader",
		Long:    "Without NODE, the cluster chooses the new leader.",
		Example: "  pier cluster transfer\n  pier cluster transfer node2",
		Args:    cobra.MaximumNArgs(1),
		RunE: cli.RunAction(s, client.TransferLeadership, func(args []string) (client.TransferRequest, string) {
			return client.TransferRequest{Node: cli.OptionalArg(args)}, "transferred the leadership"
		}),
	}
}

func newFinalize(s *cli.Session) *cobra.Command {
	return s.AsksAbout(finalization, &cobra.Command{
		Use:   "finalize",
		Short: "Finish an upgrade, so that its new features can be used",
		Long: "Until an upgrade is finalized, you can restart the nodes with the previous version. The cluster\n" +
			"finalizes an upgrade by itself after all nodes have run the new version for seven days.",
		Example: "  pier cluster finalize",
		Args:    cobra.NoArgs,
		RunE: cli.RunAction(s, client.FinalizeUpgrade, func([]string) (client.None, string) {
			return client.None{}, "the upgrade is finalized"
		}),
	})
}

// nodeNames returns the names of the cluster's nodes as shell completions.
func nodeNames(s *cli.Session, _ string) (names []string) {
	status, _ := cli.Call(s, client.GetStatus, client.None{})
	for _, n := range status.Nodes {
		names = append(names, n.Name)
	}

	return names
}

// finalization describes `pier cluster finalize`. Scripts need no --yes, because the command only brings forward a step
// that the cluster would take by itself.
func finalization(s *cli.Session, _ []string) (cli.Effect, error) {
	status, err := cli.Call(s, client.GetStatus, client.None{})
	if err != nil || status.Upgrade == nil {
		return cli.Effect{Summary: "no upgrade is waiting to be finalized"}, err
	}

	return cli.Effect{
		Summary: "the previous version would no longer open the nodes' data, or restore new backups\n" +
			"backup jobs that still run the previous version would fail, so upgrade their pier command first",
		Question:       cli.AskToContinue,
		OnlyAtTerminal: true,
	}, nil
}
