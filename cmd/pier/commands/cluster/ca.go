package cluster

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// newCA returns the `pier cluster ca` command.
func newCA() *cobra.Command {
	s := &cli.Session{}

	cmd := &cobra.Command{
		Use:     "ca",
		Short:   "Print the registry's CA certificate (--tls auto)",
		Example: "  pier cluster ca > registry-ca.crt",
		Args:    cobra.NoArgs,
		RunE: s.RunQuery(client.GetCA, func(w io.Writer, ca client.CA) {
			fmt.Fprintln(w, strings.TrimRight(ca.PEM, "\n"))
		}),
	}
	s.AddFlags(cmd)

	return cmd
}
