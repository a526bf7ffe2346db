package robot

import (
	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
	"pier/cmd/pier/commands/user"
)

func newDisable(s *cli.Session) *cobra.Command {
	return user.NewSetDisabled(s, "robot", "disable", "Lock a robot out on all nodes, but keep its secret and its grants")
}
