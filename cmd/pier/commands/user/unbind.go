package user

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newUnbind(s *cli.Session) *cobra.Command {
	return s.AsksAbout(credentialReset, &cobra.Command{
		Use:   "unbind NAME",
		Short: "Unlink a user from their account at the identity provider",
		Long: "A user's first login binds the user to the permanent ID of their account at the provider. Unbind the\n" +
			"user if the person has a new account. The next account that logs in with this name gets the user's\n" +
			"permissions. The user's sessions and personal tokens are revoked.",
		Example: "  pier user unbind carol",
		Args:    cobra.ExactArgs(1),
		RunE: s.RunAction(client.ChangePrincipal, func(args []string) (client.PrincipalChange, string) {
			return client.PrincipalChange{Name: args[0], Unbind: true}, "the next login as " + args[0] + " binds the user again"
		}),
	})
}
