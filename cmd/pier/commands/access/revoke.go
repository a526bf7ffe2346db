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
		Long: `The revocation takes effect before the command returns, except on a node that is
cut off, lags behind or can't write to its disk.`,
		Example: "  pier access revoke alice push 'team/**'",
		Args:    cobra.ExactArgs(3),
		RunE: s.RunAction(client.RevokeGrant, func(args []string) (client.Grant, string) {
			grant := toGrant(args)
			return grant, fmt.Sprintf("revoked %s on %s from %s", grant.Right, grant.Pattern, grant.Subject)
		}),
	}
}
