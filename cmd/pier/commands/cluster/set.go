package cluster

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/wait"
)

func newSet(s *cli.Session) *cobra.Command {
	var values client.Replication
	var force, noWait bool

	cmd := &cobra.Command{
		Use:   "set",
		Short: "Change the number of replicas or the write quorum of the cluster",
		Long: "The change takes effect on all nodes without a restart, and overrides their flags. The command then\n" +
			"shows the progress until the nodes have created all the replicas that they can. Replication\n" +
			"continues if you interrupt the command.\n\n" +
			"Exit code 0 means only that the settings were changed. If a node is down or full, the command\n" +
			"reports that replicas are missing, and `pier cluster status` exits with 3.",
		Example: "  pier cluster set --replicas 3\n  pier cluster set --replicas 3 --write-quorum 2 --no-wait",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			request := client.ReplicationRequest{
				Replicas:    cli.IfChanged(cmd, "replicas", values.Replicas),
				WriteQuorum: cli.IfChanged(cmd, "write-quorum", values.WriteQuorum),
				Force:       force,
			}
			return setReplication(s, request, noWait)
		},
	}

	flags := cmd.Flags()
	flags.IntVar(&values.Replicas, "replicas", 0, "number of nodes that store each layer; 0 means all")
	flags.IntVar(&values.WriteQuorum, "write-quorum", 0, "number of replicas that a push waits for; 0 means a majority")
	flags.BoolVar(&force, "force", false, "apply the values even if there are too few nodes for them, or pushes will fail")
	flags.BoolVar(&noWait, "no-wait", false, "return without waiting for replication to finish")

	return cmd
}

func setReplication(s *cli.Session, request client.ReplicationRequest, noWait bool) error {
	if request.Replicas == nil && request.WriteQuorum == nil {
		return cli.UsageError("add --replicas, --write-quorum, or both; `pier cluster status` shows the current values")
	}

	settings, err := s.CallAndPrint(client.SetReplication, request, printReplication)
	if err != nil {
		return err
	}

	if settings.Replicas == 1 || settings.WriteQuorum == 1 {
		s.Warn("a push now waits for only one replica, so the loss of one disk can lose images")
	}

	if noWait {
		return nil
	}

	err = followCopying(s)
	return cli.OrInterrupted(s.Cmd, err, "the settings were changed, and the nodes go on copying")
}

func printReplication(w io.Writer, settings client.Replication) {
	fmt.Fprintf(w, "replicas: %s, write quorum: %s\n", settings.ReplicasText(), settings.WriteQuorumText())
}

// followCopying shows the progress on standard error until the nodes have copied all the layers that they can.
func followCopying(s *cli.Session) error {
	notice := waitNotice{to: s.Cmd.ErrOrStderr()}

	for {
		if err := wait.Sleep(s.Context(), pollInterval); err != nil {
			return err
		}

		status, err := s.Call(client.GetStatus, client.None{})
		if err != nil {
			return fmt.Errorf("the settings were changed, but the progress is unknown: %w", err)
		}

		isStuck := status.LacksLayers || slices.ContainsFunc(status.Nodes, func(n client.NodeStatus) bool {
			return n.BlobsMissing > 0 && (n.DiskFull || n.DiskFault != "")
		})

		switch {
		case !status.UnderReplicated && !status.ReplicasUnknown:
			fmt.Fprintln(notice.to, "all layers have their replicas")
			return nil
		case status.Copying != nil && !isStuck:
			notice.show(describeCopying(*status.Copying))
		case status.ReplicasUnknown:
			notice.show("waiting, because " + strings.Join(status.Problems, "; "))
		default:
			fmt.Fprintln(notice.to, "the settings were changed, but "+strings.Join(status.Problems, "; "))
			return nil
		}
	}
}
