package cluster

import (
	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
	"pier/cmd/pier/repair"
)

func newRejoin(s *cli.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rejoin",
		Short: "Reset a stopped node so that it joins the cluster again, keeping its layers",
		Long: "At its next start, the node joins its former cluster, or the nodes given with --join. It fetches\n" +
			"only the layers that it is missing, and doesn't serve clients until it has joined.\n\n" +
			"Use this after `pier cluster recover` on another node, or if this node can't repair itself.",
		Example: "  pier cluster rejoin --data-dir /var/lib/pier",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return rejoinCluster(s)
		},
	}

	return s.AsksAbout(rejoining, cmd)
}

func rejoinCluster(s *cli.Session) error {
	if err := repair.Rejoin(s.DataDir); err != nil {
		return err
	}

	return s.Show(struct{}{}, "start the node with its usual settings; it joins the cluster as a new node")
}

func rejoining(*cli.Session, []string) (cli.Effect, error) {
	return cli.Effect{
		Summary:  "This node would discard its tags, users and permissions, and get those of the cluster that it joins.",
		Question: "Continue?",
		Changes:  []cli.Change{{Action: "remove", Kind: "state"}},
	}, nil
}
