package main

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
)

func newWhoAmI() *cobra.Command {
	s := &controlOptions{}

	cmd := &cobra.Command{
		Use:     "whoami",
		Short:   "Show your account, groups, permissions and namespaces",
		Long:    "The command describes the credentials in use: those of `pier login`, or the secret in PIER_TOKEN.",
		Example: "  pier whoami",
		Args:    cobra.NoArgs,
		RunE:    runQuery(s, client.WhoAmI, printIdentity),
	}
	s.addFlags(cmd)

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
	printProperty(w, "Account", identity.Name+" ("+role+")")
	printProperty(w, "Provider", identity.Provider)
	if identity.Namespace != "" {
		printProperty(w, "Namespace", identity.Namespace+"; elsewhere, its permissions allow only pulls")
	}

	if identity.ReadOnly {
		printProperty(w, "Token", identity.Token+", which can only pull")
	} else if identity.Token != "" {
		printProperty(w, "Token", identity.Token+", which can only pull, push, delete and report")
	}

	printProperty(w, "Groups", namesOrNone(identity.Groups))
	printProperty(w, "Owner of", namesOrNone(identity.Namespaces))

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
	printProperty(w, "Permissions", permissions...)
}
