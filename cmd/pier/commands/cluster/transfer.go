package cluster

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newTransfer(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "transfer [NODE]",
		Short:   "Make another node the leader",
		Long:    "Without NODE, the cluster chooses the new leader.",
		Example: "  pier cluster transfer\n  pier cluster transfer node2",
		Args:    cobra.MaximumNArgs(1),
		RunE: s.RunAction(client.TransferLeadership, func(args []string) (client.TransferRequest, string) {
			return client.TransferRequest{Node: cli.OptionalArg(args)}, "transferred the leadership"
		}),
	}
}
