// Package scan implements `pier scan`, which runs vulnerability scanners and searches their reports.
package scan

import (
	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
)

// New returns the noun for vulnerability scans and their results.
func New() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "scan",
		Short:   "Scan images, and find or dismiss vulnerabilities",
		Long:    "For the findings of a single image, use `pier image show`.",
		Example: "  pier scan run 'team/**'\n  pier scan find CVE-2026-1234",
	}

	return cli.RequireVerb(cli.Group(cmd, newRun(), newFind(), newAllowlist()))
}
