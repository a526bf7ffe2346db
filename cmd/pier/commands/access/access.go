// Package access implements `pier access`, which manages permissions and identity providers.
package access

import (
	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
)

// New returns the `pier access` command.
func New() *cobra.Command {
	s := &cli.Session{}

	return s.Group("access", "Manage permissions, and logins through LDAP or OpenID Connect",
		"  pier access grant alice push 'team/**'\n  pier access ls",
		newGrant(s), newExplain(s), newDisable(s), newRevoke(s), newList(s), newEnable(s), newInventory(s),
		newLimits(s), newProvider())
}
