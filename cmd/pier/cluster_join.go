package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/internal/wait"
)

func newJoin(o *controlOptions) *cobra.Command {
	discard := false
	cmd := &cobra.Command{
		Use: "join TOKEN", Short: "Join another cluster with a token from `pier cluster invite`",
		Args: cobra.ExactArgs(1),
		Long: "The node restarts as a member of that cluster.\n\n" +
			"Use - to read the token from standard input. This is safer, because other users can see arguments in\n" +
			"the list of processes.",
		Example: "  ssh node1 pier cluster invite | pier cluster join -\n  pier cluster join pier1-…",
		RunE: func(cmd *cobra.Command, args []string) error {
			token := args[0]
			if token == "-" {
				if _, ok := terminal(cmd); ok {
					fmt.Fprint(cmd.ErrOrStderr(), "Paste the invite: ")
				}
				var err error
				if token, err = firstLine(cmd.InOrStdin(), "the token"); err != nil {
					return err
				}
			}
			j, err := client.JoinCluster.Do(cmd.Context(), o.client(),
				client.JoinRequest{Token: token, Discard: discard})
			if err != nil {
				return err
			}
			if err := o.waitMember(cmd.Context(), j); err != nil {
				return err
			}
			return o.show(cmd, j, "joined cluster %s as %s", j.ClusterID, j.ID)
		},
	}
	cmd.Flags().BoolVar(&discard, "discard", false, "delete the images and users of this node")
	return cmd
}

// waitMember waits until the node is ready as a member of its new cluster.
func (o *controlOptions) waitMember(ctx context.Context, j client.Joined) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	isMember := func() bool {
		if o.client().Health(ctx, true) != nil {
			return false
		}
		s, err := client.GetStatus.Do(ctx, o.client(), client.None{})
		return err == nil && s.Quorum && slices.ContainsFunc(s.Nodes, func(n client.NodeStatus) bool { return n.ID == j.ID })
	}
	if wait.Retry(ctx, 200*time.Millisecond, isMember) != nil {
		return fmt.Errorf("the cluster accepted the invite, but this node isn't ready yet; the others must "+
			"reach it at %s. If they can't, restart it with other values of --cluster-listen and "+
			"--cluster-advertise", j.Cluster)
	}
	return nil
}
