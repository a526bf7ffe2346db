package main

import (
	"github.com/spf13/cobra"

	"pier/api/client"
)

func newLeave(s *controlOptions) *cobra.Command {
	var request client.LeaveRequest
	cmd := &cobra.Command{
		Use:   "leave",
		Short: "Hand over this node's replicas, remove it from the cluster, and stop it",
		Long: "The command is refused if pushes would fail without this node. Otherwise it waits until the other nodes\n" +
			"have enough replicas of its layers, and says what it is waiting for.\n\n" +
			"To use the node again, stop it, run `pier cluster rejoin` and start it. It joins as a new node.",
		Example: "  pier cluster leave\n  pier cluster leave --data-dir /var/lib/pier",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return depart(s, client.LeaveCluster, request, "this node has left the cluster and stops")
		},
	}
	cmd.Flags().BoolVar(&request.Force, "force", false,
		"leave even if pushes will fail, or layers that no other node can store will be lost")

	return s.asksAbout(leaving, cmd)
}

// leaving describes `pier cluster leave`. Without --force it loses nothing, and `pier cluster rejoin` undoes it.
func leaving(s *controlOptions, _ []string) (effect, error) {
	const summary = "this node would hand over its replicas, leave the cluster and stop"
	if !isOn(s.cmd, "force") {
		return effect{summary: summary}, nil
	}

	return effect{summary: summary + forcedDeparture, question: askToContinue}, nil
}
