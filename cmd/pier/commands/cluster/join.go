package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/wait"
)

func newJoin(s *cli.Session) *cobra.Command {
	var discard bool

	cmd := &cobra.Command{
		Use:   "join TOKEN",
		Short: "Join another cluster with a token from `pier cluster invite`",
		Long: "The node restarts as a member of that cluster, and keeps its own settings. For a new machine or a\n" +
			"cache node, use `pier init --invite` instead.\n\n" +
			"Pass - as TOKEN to read the token from standard input. That is safer, because other users of this\n" +
			"machine can see arguments in the process list.",
		Example: "  ssh node1 pier cluster invite | pier cluster join -\n  pier cluster join pier1-…",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return joinCluster(s, args[0], discard)
		},
	}
	cmd.Flags().BoolVar(&discard, "discard", false, "delete this node's existing images and users in order to join")

	return s.AsksAbout(joining, cmd)
}

func joinCluster(s *cli.Session, arg string, discard bool) error {
	token, err := cli.ReadInvite(s.Cmd, arg)
	if err != nil {
		return err
	}

	joined, err := s.Call(client.JoinCluster, client.JoinRequest{Token: token, Discard: discard})
	if err != nil {
		return err
	}

	if err := waitMember(s, s.Context(), joined); err != nil {
		return err
	}

	return s.Show(joined, "joined cluster %s as %s", joined.ClusterID, joined.ID)
}

// waitMember waits up to a minute until the node accepts pushes as a member of its new cluster.
func waitMember(s *cli.Session, ctx context.Context, joined client.Joined) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	isMember := func() bool {
		if s.Client().Health(ctx, true) != nil {
			return false
		}

		status, err := client.GetStatus.Do(ctx, s.Client(), client.None{})
		if err != nil || !status.Quorum {
			return false
		}

		return slices.ContainsFunc(status.Nodes, func(n client.NodeStatus) bool { return n.ID == joined.ID })
	}

	if err := wait.Retry(ctx, 200*time.Millisecond, isMember); err != nil {
		return fmt.Errorf("the cluster accepted the invite, but this node isn't ready yet; the others must "+
			"reach it at %s. If they can't, restart it with other values of --cluster-listen and "+
			"--cluster-advertise", joined.Cluster)
	}

	return nil
}

// joining describes `pier cluster join`. Without --discard, a node that has anything to lose refuses to join.
func joining(s *cli.Session, _ []string) (cli.Effect, error) {
	changes := []cli.Change{{Action: "change", Kind: "membership"}}
	if !cli.IsOn(s.Cmd, "discard") {
		const summary = "this node would join the other cluster, unless it has images or users"
		return cli.Effect{Summary: summary, Changes: changes}, nil
	}

	repos, err := s.Repositories("", false)
	if err != nil {
		return cli.Effect{}, err
	}

	changes = append(changes, cli.Change{Action: "remove", Kind: "state"})
	var details []string
	for _, repo := range repos {
		details = append(details, repo.Name+" with "+cli.Counted(int(repo.Tags), "tag"))
		changes = append(changes, cli.Change{Action: "remove", Kind: "repository", Name: repo.Name, Tags: &repo.Tags})
	}

	return cli.Effect{
		Details:  details,
		Summary:  "this node would discard its users, its settings and " + cli.Counted(len(repos), "repository"),
		Question: cli.AskToContinue,
		Changes:  changes,
	}, nil
}
