package access

import (
	"fmt"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newRevoke(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "revoke SUBJECT PERMISSION PATTERN",
		Short: "Revoke a permission",
		Long: `When the command returns, the revocation holds on every node, except those that it names.
It waits for up to 15 seconds if a node is cut off or can't apply changes.`,
		Example: "  pier access revoke alice push 'team/**'",
		Args:    cobra.ExactArgs(3),
		RunE: s.RunAction(client.RevokeGrant, func(args []string) (client.Grant, string) {
			grant := toGrant(args)
			return grant, fmt.Sprintf("revoked %s on %s from %s", grant.Right, grant.Pattern, grant.Subject)
		}),
	}
}
