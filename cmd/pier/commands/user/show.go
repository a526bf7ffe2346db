package user

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// NewShow returns the show command for one kind of account, which is "user" or "robot".
func NewShow(s *cli.Session, kind string) *cobra.Command {
	return &cobra.Command{
		Use:     "show NAME",
		Short:   "Show a " + kind + " with its groups, permissions and namespaces",
		Example: "  pier " + kind + " show NAME",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return showPrincipal(s, kind, args[0])
		},
	}
}

func showPrincipal(s *cli.Session, kind, name string) error {
	account, _, err := FindAccount(s, kind, name)
	if err != nil {
		return err
	}

	return s.Print(account, func(w io.Writer) {
		// Only the text needs this call, and the account's credentials are worth showing even if it fails.
		identity, err := s.Call(client.DescribeAccount, client.NameRequest{Name: name})
		if err != nil {
			s.Warn("can't show the groups and permissions; `pier access ls` lists the grants: " + err.Error())
		} else {
			PrintIdentity(w, identity)
		}

		printCredentials(w, account)
	})
}

// printCredentials prints whether and how an account can log in.
func printCredentials(w io.Writer, account client.Principal) {
	cli.PrintProperty(w, "State", account.State)
	cli.PrintProperty(w, "Login", account.Login)
	cli.PrintProperty(w, "Tokens", describeTokens(account.Tokens)...)

	if account.Kind == "robot" {
		cli.PrintProperty(w, "Secrets", fmt.Sprint(len(account.Secrets)))
		cli.PrintProperty(w, "Expires", expiryOrProvider(account))
		cli.PrintProperty(w, "Last used", lastUse(account))
	}
}

// PrintIdentity prints an account with its groups, namespaces and permissions.
func PrintIdentity(w io.Writer, identity client.Identity) {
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
