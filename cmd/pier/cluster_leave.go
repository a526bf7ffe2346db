package main

import (
	"github.com/spf13/cobra"

	"pier/api/client"
)

func newLeave(o *controlOptions) *cobra.Command {
	var request client.LeaveRequest
	cmd := &cobra.Command{
		Use:   "leave",
		Short: "Hand over this node's replicas, remove it from the cluster, and stop it",
		Long: "The command is refused if pushes would fail without this node. Otherwise it waits until the other nodes\n" +
			"have enough replicas of its layers, and says what it is waiting for.\n\n" +
			"To use the node again, stop it, run `pier cluster rejoin` and start it. It joins as a new node.",
		Example: "  pier cluster leave\n  pier cluster leave --data-dir /var/lib/pier",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return depart(cmd, o, client.LeaveCluster, request, "this node has left the cluster and stops")
		},
	}
	cmd.Flags().BoolVar(&request.Force, "force", false,
		"leave even if pushes will fail, or layers that no other node can store will be lost")

	return o.asksAbout(leaving, cmd)
}
