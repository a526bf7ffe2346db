// Package group implements `pier group`, which manages the members of groups.
package group

import (
	"strings"

	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
)

// New returns the `pier group` command.
func New() *cobra.Command {
	s := &cli.Session{}
	return s.Group("group", "Manage the members of groups", "  pier group add dev alice bob\n  pier group show dev",
		newList(s), newShow(s), newAdd(s), newRemove(s))
}

// groupName accepts the name of a group with or without the prefix that it has in grants.
func groupName(arg string) string { return strings.TrimPrefix(arg, "group:") }
