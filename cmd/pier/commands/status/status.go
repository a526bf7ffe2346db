// Package status implements `pier status`, which is short for `pier cluster status`.
package status

import (
	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
	"pier/cmd/pier/commands/cluster"
)

// New returns `pier status`, which is the same as `pier cluster status`.
func New() *cobra.Command {
	s := &cli.Session{}
	cmd := cluster.NewStatus(s)
	s.AddFlags(cmd)

	return cmd
}
