package user

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// NewRemove returns the rm command for one kind of account, which is "user" or "robot".
func NewRemove(s *cli.Session, kind string) *cobra.Command {
	return s.AsksAbout(accountRemoval, &cobra.Command{
		Use:     "rm NAME",
		Short:   "Remove a " + kind + ", its grants and its in-use list",
		Example: "  pier " + kind + " rm old-" + kind,
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return removePrincipal(s, kind, args[0])
		},
	})
}

func removePrincipal(s *cli.Session, kind, name string) error {
	outcome := "removed " + name + " and its grants"

	// An unreadable list must not keep an administrator from revoking access.
	lists, err := s.Call(client.ListInUse, client.None{})
	if err != nil {
		outcome += "\nif it had an in-use list, retention policies can now delete those images"
	} else if slices.ContainsFunc(lists, func(list client.InUseList) bool { return list.Owner == name }) {
		outcome += "\nits in-use list has ended, so retention policies can now delete those images; " +
			"`pier policy test '**'` shows which"
	}

	request := client.RemovalRequest{Name: name, Kind: kind}
	_, err = s.CallAndPrint(client.RemovePrincipal, request, cli.PrintLine(outcome))
	return err
}

// accountRemoval describes `pier user rm` and `pier robot rm`.
func accountRemoval(s *cli.Session, args []string) (cli.Effect, error) {
	account, grants, err := FindAccount(s, s.Cmd.Parent().Name(), args[0])
	if err != nil {
		return cli.Effect{}, err
	}

	details := describeTokens(account.Tokens)
	changes := append(cli.Removes(account.Kind, account.Name), tokenRemovals(account)...)
	for _, grant := range grants {
		details = append(details, "grant "+grant.Right+" "+grant.Pattern)
		changes = append(changes, cli.Removes("grant", grant.Subject+" "+grant.Right+" "+grant.Pattern)...)
	}

	details = append(describeLostOwners(s, account.Name), details...) // A question shows only the first details.

	// An unreadable list must not keep anyone from revoking access.
	lists, err := s.Call(client.ListInUse, client.None{})
	if err != nil {
		details = append(details, "its in-use list, if it has one")
	}
	for _, list := range lists {
		if list.Owner == account.Name {
			details = append(details, "in-use list that protects "+cli.Counted(len(list.Images), "image")+" from retention")
			changes = append(changes, cli.Removes("in-use list", list.Name)...)
		}
	}

	return cli.Effect{
		Details: details,
		Summary: fmt.Sprintf("the %s %s would be logged out, and removed with its credentials and %s",
			account.Kind, account.Name, cli.Counted(len(grants), "grant")),
		Question:   cli.AskToRemove,
		Changes:    changes,
		Incomplete: err != nil,
	}, nil
}

// describeLostOwners names the namespaces that have no other owner than an account.
func describeLostOwners(s *cli.Session, account string) []string {
	namespaces, err := s.Call(client.ListNamespaces, client.None{})
	if err != nil {
		s.Warn("can't tell whether a namespace would lose its last owner: " + err.Error())
	}

	var lines []string
	for _, namespace := range namespaces {
		if namespace.DependsOn(account) {
			lines = append(lines, "the namespace "+namespace.Name+" would lose its last owner")
		}
	}
	return lines
}
