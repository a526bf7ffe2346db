package main

import (
	"github.com/spf13/cobra"

	"pier/api/client"
)

func newRemove(o *controlOptions) *cobra.Command {
	var force bool

	cmd := &cobra.Command{
		Use:   "remove NODE",
		Short: "Remove a dead node from the cluster",
		Long: "NODE is a node's name or ID. To remove a running node, use `pier cluster leave` on it instead.\n\n" +
			"The command is refused if it would stop pushes, or lose the last replica of a layer that an image needs.",
		Example:           "  pier cluster remove node3",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: o.completeNodes,
		RunE: func(cmd *cobra.Command, args []string) error {
			return depart(cmd, o, client.RemoveNode, client.RemoveRequest{Node: args[0], Force: force}, "removed "+args[0])
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "remove the node even if pushes then fail or layers are lost")

	return o.asksAbout(o.nodeRemoval, cmd)
}
