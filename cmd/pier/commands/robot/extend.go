package robot

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/units"
)

func newExtend(s *cli.Session) *cobra.Command {
	var ttl string

	cmd := &cobra.Command{
		Use:     "extend NAME",
		Short:   "Change when a robot expires, without changing its secret",
		Long:    "You can also extend a robot that has already expired.",
		Example: "  pier robot extend ci --expires 90d\n  pier robot extend ci --expires never",
		Args:    cobra.ExactArgs(1),
		RunE: s.RunAction(client.ChangePrincipal, func(args []string) (client.PrincipalChange, string) {
			change := client.PrincipalChange{Name: args[0], TTL: &ttl}
			if units.IsUnlimited(ttl) {
				return change, change.Name + " never expires"
			}
			if _, err := units.ParseTime(ttl); err == nil {
				return change, change.Name + " expires on " + ttl
			}
			return change, change.Name + " expires in " + ttl
		}),
	}
	cmd.Flags().StringVar(&ttl, "expires", "90d", "new lifetime, counted from now, such as 12h, 365d or never, or a date")

	return cmd
}
