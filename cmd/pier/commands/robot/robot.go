// Package robot implements `pier robot`, which manages the accounts for automation. The commands that work alike for
// users and robots come from package user.
package robot

import (
	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
	"pier/cmd/pier/commands/user"
)

// New returns the `pier robot` command.
func New() *cobra.Command {
	s := &cli.Session{Completions: cli.Completions{"NAME": user.AccountNames}}
	return s.Group("robot", "Manage robot accounts for CI jobs and other automation",
		"  pier robot add ci --grant push:team/app --expires 90d",
		newAdd(s), newSet(s), newRotate(s), newExtend(s), newRemove(s), newDisable(s), newEnable(s), newList(s),
		newShow(s), newTrust(s))
}
