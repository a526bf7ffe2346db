package main

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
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
	for {
		if o.client().Health(ctx, true) == nil {
			s, err := client.GetStatus.Do(ctx, o.client(), client.None{})
			for _, n := range s.Nodes {
				if err == nil && n.ID == j.ID && s.Quorum {
					return nil
				}
			}
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("the cluster accepted the invite, but this node isn't ready yet; the others must "+
				"reach it at %s. If they can't, restart it with other values of --cluster-listen and "+
				"--cluster-advertise", j.Cluster)
		case <-time.After(200 * time.Millisecond):
		}
	}
}
