// Package namespace implements `pier namespace`, which manages the namespaces of teams.
package namespace

import (
	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
)

// New returns the `pier namespace` command.
func New() *cobra.Command {
	s := &cli.Session{}
	return s.Group("namespace", "Manage the namespaces of teams",
		"  pier namespace add payments --owner group:payments\n  pier namespace ls",
		newAdd(s), newList(s), newRemove(s))
}
