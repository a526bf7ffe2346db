package robot

import (
	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
	"pier/cmd/pier/commands/user"
)

func newRemove(s *cli.Session) *cobra.Command {
	return user.NewRemove(s, "robot")
}
