package access

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// newWhoAmI returns the `pier auth whoami` command.
func newWhoAmI() *cobra.Command {
	s := &cli.Session{}

	cmd := &cobra.Command{
		Use:     "whoami",
		Short:   "Show your account, groups, permissions and namespaces",
		Long:    "The command describes the credentials in use: those of `pier auth login`, or the secret in PIER_TOKEN.",
		Example: "  pier auth whoami",
		Args:    cobra.NoArgs,
		RunE:    cli.RunQuery(s, client.WhoAmI, printIdentity),
	}
	s.AddFlags(cmd)

	return cmd
}

func printIdentity(w io.Writer, identity client.Identity) {
	switch identity.Kind {
	case "operator":
		fmt.Fprintln(w, "operator: commands that use a node's data directory need no login, and have every permission")
		return
	case "anonymous":
		fmt.Fprintln(w, "anonymous: access control is off, so every client can pull, push and delete")
		return
	}

	role := identity.Kind
	if identity.Admin {
		role += ", administrator"
	}
	cli.PrintProperty(w, "Account", identity.Name+" ("+role+")")
	cli.PrintProperty(w, "Provider", identity.Provider)
	if identity.Namespace != "" {
		cli.PrintProperty(w, "Namespace", identity.Namespace+"; elsewhere, its permissions allow only pulls")
	}

	if identity.ReadOnly {
		cli.PrintProperty(w, "Token", identity.Token+", which can only pull")
	} else if identity.Token != "" {
		cli.PrintProperty(w, "Token", identity.Token+", which can only pull, push, delete and report")
	}

	cli.PrintProperty(w, "Groups", cli.NamesOrNone(identity.Groups))
	cli.PrintProperty(w, "Owner of", cli.NamesOrNone(identity.Namespaces))

	var permissions []string
	for _, grant := range identity.Grants {
		permission := grant.Right + " on " + grant.Pattern
		if grant.Subject != identity.Name {
			permission += " (through " + grant.Subject + ")"
		}
		permissions = append(permissions, permission)
	}
	if len(permissions) == 0 {
		permissions = []string{"none"}
	}
	cli.PrintProperty(w, "Permissions", permissions...)
}
