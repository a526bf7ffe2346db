package group

import (
	"cmp"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/cmd/pier/config"
)

func newShow(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "show GROUP",
		Short:   "Show the members and the permissions of a group",
		Example: "  pier group show dev",
		Args:    cobra.ExactArgs(1),
		RunE:    s.Bind(showGroup),
	}
}

func showGroup(s *cli.Session, args []string) error {
	groups, err := s.Call(client.ListGroups, client.None{})
	if err != nil {
		return err
	}

	name := groupName(args[0])
	var known []string
	for _, g := range groups {
		if g.Name == name {
			return s.Print(g, func(w io.Writer) { printGroup(w, g) })
		}
		known = append(known, g.Name)
	}

	hint := cmp.Or(config.DidYouMean(name, known), "; `pier group ls` lists the groups")
	return cli.NoSuchName("no group %q%s", name, hint)
}

func printGroup(w io.Writer, g client.Group) {
	members := slices.Clone(g.Members)
	for _, provider := range g.Providers {
		members = append(members, "the users that "+provider+" assigns")
	}

	var permissions []string
	for _, grant := range g.Grants {
		permissions = append(permissions, grant.Right+" on "+grant.Pattern)
	}

	cli.PrintProperty(w, "Group", g.Name)
	cli.PrintProperty(w, "Members", cli.NamesOrNone(members))
	cli.PrintProperty(w, "Permissions", cli.NamesOrNone(permissions))
}
