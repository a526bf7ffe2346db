package access

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newList(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Short:   "List the permissions that have been granted",
		Example: "  pier access ls",
		Args:    cobra.NoArgs,
		RunE:    s.RunQuery(client.ListAccess, printGrants),
	}
}

func printGrants(w io.Writer, access client.Access) {
	if !access.On {
		fmt.Fprintln(w, "access control is off: every client can pull, push and delete")
	}

	cli.Header(w, "SUBJECT\tPERMISSION\tPATTERN")
	for _, grant := range access.Grants {
		cli.Row(w, grant.Subject, grant.Right, grant.Pattern)
	}
}
