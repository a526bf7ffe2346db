package cluster

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newUndrain(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "undrain NODE",
		Short:   "Let a drained node store new layers again",
		Example: "  pier cluster undrain node3",
		Args:    cobra.ExactArgs(1),
		RunE: s.RunAction(client.DrainNode, func(args []string) (client.DrainRequest, string) {
			return client.DrainRequest{Node: args[0], End: true}, args[0] + " gets layers again"
		}),
	}
}
