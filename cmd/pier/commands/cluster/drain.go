package cluster

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/shell"
)

func newDrain(s *cli.Session) *cobra.Command {
	var force bool

	cmd := &cobra.Command{
		Use:   "drain NODE",
		Short: "Prepare a node to be stopped",
		Long: "Other nodes replicate the layers that exist only on NODE. If NODE is the leader, another node takes\n" +
			"over. Once the command returns, you can stop NODE. It remains a member and keeps its layers, but\n" +
			"receives no new replicas until you run `pier cluster undrain`.\n\n" +
			"The command is refused if pushes would fail without NODE. Nodes that are already drained count as\n" +
			"stopped.",
		Example: "  pier cluster drain node3",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return drainNode(s, args[0], force)
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "drain the node even if pushes or pulls would fail without it")

	return cmd
}

func drainNode(s *cli.Session, node string, force bool) error {
	outcome := node + " can be stopped"
	if force {
		outcome = node + " was drained by force, so pushes or pulls may fail without it"
	}
	outcome += "; when it is back, run `pier cluster undrain " + shell.Quote(node) + "`"

	return depart(s, client.DrainNode, client.DrainRequest{Node: node, Force: force}, outcome)
}
