package user

import (
	"cmp"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// NewList returns the ls command for one kind of account, which is "user" or "robot".
func NewList(s *cli.Session, kind string) *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Short:   "List the " + kind + "s",
		Example: "  pier " + kind + " ls",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return listPrincipals(s, kind)
		},
	}
}

func listPrincipals(s *cli.Session, kind string) error {
	access, err := s.Call(client.ListAccess, client.None{})
	if err != nil {
		return err
	}
	if kind == "user" && len(access.Namespaces) > 0 {
		return ErrUsersHidden
	}

	found := []client.Principal{}
	for _, p := range access.Principals {
		if p.Kind == kind {
			found = append(found, p)
		}
	}

	return s.Print(found, func(w io.Writer) { printPrincipals(w, kind, found) })
}

func printPrincipals(w io.Writer, kind string, principals []client.Principal) {
	if kind == "robot" {
		cli.Header(w, "NAME\tSTATE\tGROUPS\tEXPIRES\tLAST USED\tNAMESPACE?\tLOGIN?", "LAST USED", "NAMESPACE", "GROUPS")
	} else {
		cli.Header(w, "NAME\tSTATE\tGROUPS\tPROVIDER")
	}

	for _, p := range principals {
		cells := []any{p.Name, cli.State(p.State), cmp.Or(strings.Join(p.Groups, ","), "-"), expiryOrProvider(p)}
		if kind == "robot" {
			cells = append(cells, lastUse(p), cmp.Or(p.Namespace, "-"), cmp.Or(p.Login, "-"))
		}
		cli.Row(w, cells...)
	}
}

// lastUse describes when a robot was last used. It avoids "never", because old data has no record of uses.
func lastUse(robot client.Principal) string {
	if robot.LastUsed.IsZero() {
		return "-"
	}
	return cli.Ago(robot.LastUsed)
}

// expiryOrProvider returns a robot's expiry, or a user's identity provider.
func expiryOrProvider(p client.Principal) string {
	switch {
	case !p.Expires.IsZero():
		return cli.FormatTime(p.Expires)
	case p.Kind == "robot":
		return "never"
	case p.Provider == "":
		return "-"
	case !p.Bound:
		return p.Provider + " (unbound)"
	}

	return p.Provider
}
