package cluster

import (
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// newACME returns the `pier cluster acme` command.
func newACME() *cobra.Command {
	s := &cli.Session{}

	return s.Group("acme", "Manage certificates from an ACME server (--tls acme)", "  pier cluster acme renew",
		newACMERenew(s))
}

func newACMERenew(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "renew [NAME…]",
		Short: "Renew certificates and replace their private keys on all nodes now",
		Long: "Pier renews certificates automatically, so you rarely need this command.\n\n" +
			"Run it without NAME if a private key may have leaked. It replaces the certificates of all nodes and\n" +
			"the account at the ACME server, and returns once this node has its new certificates. With NAME, it\n" +
			"replaces only that certificate, or immediately retries a failed renewal.\n\n" +
			"Renewals may count against the ACME server's rate limits. The old certificates are not revoked.\n\n" +
			"The nodes finish the renewal even if you interrupt this command; `pier doctor` shows errors.",
		Example: "  pier cluster acme renew\n  pier cluster acme renew registry.example.org",
		Args:    cobra.ArbitraryArgs,
		RunE: func(_ *cobra.Command, names []string) error {
			_, err := s.CallAndPrint(client.RenewCertificates, client.RenewRequest{Names: names}, printRenewed)
			return err
		},
	}
}

func printRenewed(w io.Writer, renewed client.Renewed) {
	for _, name := range slices.Sorted(maps.Keys(renewed.Ends)) {
		fmt.Fprintf(w, "%s has a new certificate, valid until %s\n", name, cli.FormatTime(renewed.Ends[name]))
	}
}
