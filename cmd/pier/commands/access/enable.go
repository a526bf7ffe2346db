package access

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newEnable(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "enable",
		Short:   "Turn access control on again, with the existing users and grants",
		Example: "  pier access enable",
		Args:    cobra.NoArgs,
		RunE:    s.RunQuery(client.EnableAccess, cli.PrintLine("access control is on")),
	}
}
