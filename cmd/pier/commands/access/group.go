package access

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/cmd/pier/config"
)

// NewGroup returns the `pier group` command.
func NewGroup() *cobra.Command {
	s := &cli.Session{}
	return s.Group("group", "Manage the members of groups", "  pier group add dev alice bob\n  pier group show dev",
		newListGroups(s), newShowGroup(s), newAddMembers(s), newRemoveMembers(s))
}

func newListGroups(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "List the groups and their members",
		Long: "The PROVIDERS column names the identity providers that can put further users in a group when they log\n" +
			"in. Pier can't list those users.",
		Example: "  pier group ls",
		Args:    cobra.NoArgs,
		RunE:    cli.RunQuery(s, client.ListGroups, printGroups),
	}
}

func printGroups(w io.Writer, groups []client.Group) {
	cli.Header(w, "GROUP\tGRANTS\tPROVIDERS\tMEMBERS", "PROVIDERS")
	for _, g := range groups {
		cli.Row(w, g.Name, len(g.Grants), cli.NamesOrNone(g.Providers), cli.NamesOrNone(g.Members))
	}
}

// groupName accepts the name of a group with or without the prefix that it has in grants.
func groupName(arg string) string { return strings.TrimPrefix(arg, "group:") }

func newShowGroup(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "show GROUP",
		Short:   "Show the members and the permissions of a group",
		Example: "  pier group show dev",
		Args:    cobra.ExactArgs(1),
		RunE:    s.Bind(showGroup),
	}
}

func showGroup(s *cli.Session, args []string) error {
	groups, err := cli.Call(s, client.ListGroups, client.None{})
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

	return fmt.Errorf("no group %q%s", name, cmp.Or(config.DidYouMean(name, known), "; `pier group ls` lists the groups"))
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

func newAddMembers(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "add GROUP ACCOUNT…",
		Short: "Add members to a group, and create the group if necessary",
		Long: "The accounts stay in their other groups. If one account can't be added, none is. New members are\n" +
			"logged out of the web UI and the command line.",
		Example: "  pier group add dev alice bob",
		Args:    cobra.MinimumNArgs(2),
		RunE: cli.RunAction(s, client.AddMembers, func(args []string) (client.MembersRequest, string) {
			request := client.MembersRequest{Group: groupName(args[0]), Members: args[1:]}
			return request, fmt.Sprintf("added %s to %s", cli.NamesOrNone(request.Members), request.Group)
		}),
	}
}

func newRemoveMembers(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "rm GROUP ACCOUNT…",
		Short: "Remove members from a group",
		Long: "The accounts stay in their other groups, and are logged out of the web UI and the command line. If one\n" +
			"account can't be removed, none is. A group disappears with its last member and its last grant.",
		Example: "  pier group rm dev bob",
		Args:    cobra.MinimumNArgs(2),
		RunE: cli.RunAction(s, client.RemoveMembers, func(args []string) (client.MembersRequest, string) {
			request := client.MembersRequest{Group: groupName(args[0]), Members: args[1:]}
			return request, fmt.Sprintf("removed %s from %s", cli.NamesOrNone(request.Members), request.Group)
		}),
	}
}

// replaceGroups sets all groups of a user, and says which ones the user has lost.
func replaceGroups(s *cli.Session, args []string) error {
	name := args[0]
	// The slice must not be nil, because JSON null would leave the groups unchanged.
	groups := append([]string{}, args[1:]...)

	before, err := cli.Call(s, client.ListAccess, client.None{})
	if err != nil {
		return err
	}

	var lost []string
	for _, account := range before.Principals {
		if account.Name == name {
			lost = slices.DeleteFunc(account.Groups, func(group string) bool { return slices.Contains(groups, group) })
		}
	}

	outcome := fmt.Sprintf("%s is in %s", name, cli.Counted(len(groups), "group"))
	if len(lost) > 0 {
		outcome += fmt.Sprintf("\nremoved %s from %s; `pier group add GROUP %s` adds a group and keeps the others",
			name, cli.NamesOrNone(lost), name)
	}

	change := client.PrincipalChange{Name: name, Groups: &groups}
	_, err = cli.CallAndPrint(s, client.ChangePrincipal, change, cli.PrintLine(outcome))
	return err
}
