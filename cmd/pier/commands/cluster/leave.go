package cluster

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newLeave(s *cli.Session) *cobra.Command {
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

	return s.AsksAbout(leaving, cmd)
}

// leaving describes `pier cluster leave`. Without --force it loses nothing, and `pier cluster rejoin` undoes it.
func leaving(s *cli.Session, _ []string) (cli.Effect, error) {
	departure := cli.Effect{
		Summary: "this node would hand over its replicas, leave the cluster and stop",
		Changes: []cli.Change{{Action: "remove", Kind: "membership"}},
	}
	if cli.IsOn(s.Cmd, "force") {
		departure.Summary += forcedDeparture
		departure.Question = cli.AskToContinue
	}

	return departure, nil
}
