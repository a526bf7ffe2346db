package robot

import (
	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
	"pier/cmd/pier/commands/user"
)

func newShow(s *cli.Session) *cobra.Command {
	return user.NewShow(s, "robot")
}
