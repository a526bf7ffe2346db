package namespace

import (
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/units"
)

func newList(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Short:   "List the namespaces that you manage",
		Example: "  pier namespace ls",
		Args:    cobra.NoArgs,
		RunE:    s.RunQuery(client.ListNamespaces, printNamespaces),
	}
}

func printNamespaces(w io.Writer, namespaces []client.Namespace) {
	cli.Header(w, "NAME\tREPOSITORIES\tQUOTA\tOWNERS")
	for _, n := range namespaces {
		quota := "-"
		if n.Quota > 0 {
			quota = units.FormatSize(n.Used) + " of " + units.FormatSize(n.Quota)
		}
		cli.Row(w, n.Name, n.Repositories, quota, cli.NamesOrNone(n.Owners))
	}
}
