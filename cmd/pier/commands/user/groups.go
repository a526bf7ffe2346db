package user

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newGroups(s *cli.Session) *cobra.Command {
	var none bool

	cmd := &cobra.Command{
		Use:   "groups NAME [GROUP…]",
		Short: "Replace a user's groups",
		Long: "The user is removed from all groups that you don't list, and is logged out of the web UI and the\n" +
			"command line. To change a single membership, use `pier group add` or `pier group rm`.",
		Args: func(_ *cobra.Command, args []string) error {
			hasGroups := len(args) > 1
			if len(args) == 0 || hasGroups == none {
				return cli.UsageError("name a user and its new groups, or a user and --none; `pier user ls` shows the groups")
			}
			return nil
		},
		RunE: s.Bind(replaceGroups),
	}
	cmd.Flags().BoolVar(&none, "none", false, "remove the user from all groups")

	return cmd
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
