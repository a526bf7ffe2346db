package group

import (
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newList(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "List the groups and their members",
		Long: "The PROVIDERS column names the identity providers that can put further users in a group when they log\n" +
			"in. Pier can't list those users.",
		Example: "  pier group ls",
		Args:    cobra.NoArgs,
		RunE:    s.RunQuery(client.ListGroups, printGroups),
	}
}

func printGroups(w io.Writer, groups []client.Group) {
	cli.Header(w, "GROUP\tGRANTS\tPROVIDERS\tMEMBERS", "PROVIDERS")
	for _, g := range groups {
		cli.Row(w, g.Name, len(g.Grants), cli.NamesOrNone(g.Providers), cli.NamesOrNone(g.Members))
	}
}
