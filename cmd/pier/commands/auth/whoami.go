package auth

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/cmd/pier/commands/user"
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
		RunE:    s.RunQuery(client.WhoAmI, user.PrintIdentity),
	}
	s.AddFlags(cmd)

	return cmd
}
