package robot

import (
	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
	"pier/cmd/pier/commands/user"
)

func newEnable(s *cli.Session) *cobra.Command {
	return user.NewSetDisabled(s, "robot", "enable", "Let a disabled robot log in again")
}
