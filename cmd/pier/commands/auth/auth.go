// Package auth implements `pier auth`, which logs in and out, and manages personal tokens.
package auth

import (
	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
)

// New returns the `pier auth` command.
func New() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "auth",
		Short:   "Log in and out, and manage your own tokens",
		Example: "  pier auth login registry.lan:5000 -u alice\n  pier auth whoami",
	}

	return cli.Group(cmd, newLogin(), newLogout(), newWhoAmI(), newToken())
}
