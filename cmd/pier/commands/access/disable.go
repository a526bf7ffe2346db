package access

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newDisable(s *cli.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "disable",
		Short:   "Turn access control off: every client can pull, push and delete",
		Example: "  pier access disable --yes",
		Args:    cobra.NoArgs,
		RunE:    s.RunQuery(client.DisableAccess, cli.PrintLine("access control is off")),
	}

	return s.AsksAbout(accessDisabling, cmd)
}

func accessDisabling(*cli.Session, []string) (cli.Effect, error) {
	return cli.Effect{
		Summary:  "without access control, every client that reaches a node could pull, push and delete",
		Question: "Turn it off?",
		Changes:  []cli.Change{{Action: "remove", Kind: "access control"}},
	}, nil
}
