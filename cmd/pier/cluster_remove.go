package main

import (
	"slices"

	"github.com/spf13/cobra"

	"pier/api/client"
)

func newRemove(o *controlOptions) *cobra.Command {
	var force bool
	var confirm confirmFlags

	cmd := &cobra.Command{
		Use:   "remove NODE",
		Short: "Remove a dead node from the cluster",
		Long: "NODE is a node's name or ID. To remove a running node, use `pier cluster leave` on it instead.\n\n" +
			"The command is refused if it would stop pushes, or lose the last replica of a layer that an image needs.",
		Example:           "  pier cluster remove node3",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: o.completeNodes,
		RunE: func(cmd *cobra.Command, args []string) error {
			if !force {
				if err := o.confirmRemoval(cmd, confirm, args[0]); err != nil {
					return err
				}
			}

			return depart(cmd, o, client.RemoveNode, client.RemoveRequest{Node: args[0], Force: force}, "removed "+args[0])
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "remove the node even if pushes then fail or layers are lost")
	confirm.add(cmd)

	return cmd
}

// confirmRemoval asks for confirmation if the node to remove is still alive.
func (o *controlOptions) confirmRemoval(cmd *cobra.Command, confirm confirmFlags, node string) error {
	if confirm.yes {
		return nil
	}

	status, err := client.GetStatus.Do(cmd.Context(), o.client(), client.None{})
	if err != nil {
		return err
	}

	isAlive := slices.ContainsFunc(status.Nodes, func(n client.NodeStatus) bool {
		return (n.Name == node || n.ID == node) && n.State == "alive"
	})
	if !isAlive {
		return nil
	}

	return confirm.ask(cmd,
		node+" is alive; `pier cluster leave` on that node copies its data to the others first. Remove it now?")
}
