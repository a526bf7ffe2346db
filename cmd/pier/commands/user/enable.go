package user

import (
	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
)

func newEnable(s *cli.Session) *cobra.Command {
	return NewSetDisabled(s, "user", "enable", "Let a disabled user or robot log in again")
}
