// Package user implements `pier user`, which manages users. It exports the commands that also work for robots.
package user

import (
	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
)

// New returns the `pier user` command.
func New() *cobra.Command {
	s := &cli.Session{Completions: cli.Completions{"NAME": AccountNames}}
	return s.Group("user", "Manage users and their passwords", "  pier user add alice\n  pier user disable alice",
		newAdd(s), newPassword(s), newUnbind(s), newDisable(s), newEnable(s), NewRemove(s, "user"),
		NewList(s, "user"), NewShow(s, "user"), newImport(s))
}
