package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/internal/model"
)

func newCluster() *cobra.Command {
	o := &controlOptions{}
	return o.group("cluster", "Manage the nodes of the cluster",
		"  pier cluster status\n  pier cluster remove node3 --data-dir /var/lib/pier",
		newStatus(o), newInvite(o), newJoin(o), newRemove(o), newDrain(o), newUndrain(o), newSecret(o), newRecover(o),
		newRejoin(o),
		&cobra.Command{
			Use: "transfer [NODE]", Short: "Make another node the leader", Args: cobra.MaximumNArgs(1),
			ValidArgsFunction: o.completeNodes,
			Long:              "Without NODE, the cluster chooses one.",
			Example:           "  pier cluster transfer\n  pier cluster transfer node2",
			RunE: act(o, client.TransferLeadership, func(args []string) (client.TransferRequest, string) {
				return client.TransferRequest{Node: strings.Join(args, "")}, "transferred the leadership"
			}),
		},
		&cobra.Command{
			Use: "leave", Short: "Copy this node's data to the others, remove it from the cluster and stop it",
			Args:    cobra.NoArgs,
			Long:    "To use the node again, stop it, run `pier cluster rejoin` and start it. It joins as a new node.",
			Example: "  pier cluster leave\n  pier cluster leave --data-dir /var/lib/pier",
			RunE:    fetch(o, client.LeaveCluster, printLine("this node has left the cluster and stops")),
		},
	)
}

func newStatus(o *controlOptions) *cobra.Command {
	return &cobra.Command{
		Use: "status", Short: "Show the nodes and whether the cluster is healthy", Args: cobra.NoArgs,
		Long:    "Exit code: 0 healthy, 3 degraded, 4 no quorum, 1 no answer.",
		Example: "  pier cluster status\n  pier cluster status -o json --data-dir /data",
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := call(cmd, o, client.GetStatus, client.None{}, printStatus)
			return exitUnless(s.Healthy, exitDegraded, exitUnless(s.Quorum, exitNoQuorum, err))
		},
	}
}

func printStatus(w io.Writer, s client.Status) {
	if len(s.Nodes) == 0 {
		fmt.Fprintln(w, "no cluster yet: `pier doctor` says what this node waits for")
		return
	}
	health := "healthy"
	switch {
	case !s.Quorum:
		health = "NO QUORUM: pulls work but tags may be old, and pushes fail"
	case !s.Healthy:
		health = "degraded"
	}
	fmt.Fprintf(w, "%s: %s, term %d\n", strings.TrimSpace("cluster "+s.ClusterID), health, s.Term)
	for _, n := range s.Nodes {
		if n.DiskFault != "" {
			fmt.Fprintf(w, "%s takes no pushes: %s\n", n.Name, n.DiskFault)
		}
		if n.NotVoting != "" {
			fmt.Fprintf(w, "%s does not vote: %s\n", cmp.Or(n.Name, n.ID), n.NotVoting)
		}
	}
	switch {
	case s.Quorum && !s.TakesPushes():
		fmt.Fprint(w, "pushes fail until more than half of the nodes run and can write to their disks\n\n")
	case s.Quorum:
		fmt.Fprintf(w, "%d of %d nodes can fail before pushes stop\n\n", s.CanFail, len(s.Nodes))
	case !slices.ContainsFunc(s.Nodes, func(n client.NodeStatus) bool { return n.State != "alive" }):
		fmt.Fprint(w, "all nodes seem to run, but there is no leader; wait a few seconds, then run `pier doctor`\n\n")
	default:
		fmt.Fprintf(w, "%s\n\n", model.MajorityRemedy)
	}
	fmt.Fprintln(w, "NAME\tROLE\tSTATE\tAPPLIED\tBLOBS\tMISSING\tSIZE\tFREE\tAPI\tCLUSTER\tVERSION\tID")
	for _, n := range s.Nodes {
		if n.Draining {
			n.State += ", draining"
		}
		free := size(n.DiskFree)
		if n.DiskFull {
			free = "FULL"
		} else if n.DiskFault != "" {
			free = "FAULT"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%d\t%d\t%d\t%s\t%s\t%s\t%s\t%s\t%s\n", n.Name, n.Role, n.State, n.AppliedIndex,
			n.Blobs, n.BlobsMissing, size(n.Bytes), free, n.API, n.Cluster, n.Version, n.ID)
	}
}

// completeNodes completes the names of nodes in a shell.
func (o *controlOptions) completeNodes(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	o.logins, _ = readLogins() // completion skips PersistentPreRunE, which reads them
	var names []string
	if s, err := client.GetStatus.Do(ctx, o.client(), client.None{}); err == nil && len(args) == 0 {
		for _, n := range s.Nodes {
			names = append(names, n.Name)
		}
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}
