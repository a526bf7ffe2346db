package main

import (
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/spf13/cobra"

	"pier/api/client"
)

func newACME() *cobra.Command {
	o := &controlOptions{}

	return o.group("acme", "Manage certificates from an ACME server (--tls acme)", "  pier acme renew",
		newACMERenew(o))
}

func newACMERenew(o *controlOptions) *cobra.Command {
	return &cobra.Command{
		Use:   "renew [NAME…]",
		Short: "Replace certificates and their keys on every node now",
		Long: "Certificates renew automatically. Run this command without NAME if a key may have leaked. It\n" +
			"replaces the certificates of all nodes and the account at the ACME server. It returns when this node\n" +
			"has its new certificates.\n\n" +
			"With NAME, it replaces one certificate, or retries a failed renewal at once. Renewals may count\n" +
			"against the ACME server's rate limits. The old certificates are not revoked.\n\n" +
			"The nodes finish the renewal even if you interrupt this command; `pier doctor` shows errors.",
		Example: "  pier acme renew\n  pier acme renew registry.example.org",
		RunE: func(cmd *cobra.Command, names []string) error {
			_, err := callAndPrint(cmd, o, client.RenewCertificates, client.RenewRequest{Names: names}, printRenewed)
			return err
		},
	}
}

func printRenewed(w io.Writer, renewed client.Renewed) {
	for _, name := range slices.Sorted(maps.Keys(renewed.Ends)) {
		fmt.Fprintf(w, "%s has a new certificate, valid until %s\n", name, localTime(renewed.Ends[name]))
	}
}
