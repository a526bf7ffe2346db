package cli

import (
	"strings"

	"github.com/spf13/cobra"
)

// provisionalNote follows the name of something provisional in the help.
const provisionalNote = " is provisional: a minor release may change or remove it."

// MarkProvisional says in the help that a command isn't stable yet, and returns the command.
func MarkProvisional(cmd *cobra.Command) *cobra.Command {
	cmd.Short += " (provisional)"
	cmd.Long = strings.TrimSpace(cmd.Long + "\n\nThis command" + provisionalNote)

	return cmd
}

// MarkFlagProvisional says in the help that one of a command's flags isn't stable yet.
func MarkFlagProvisional(cmd *cobra.Command, name string) {
	cmd.Flag(name).Usage += " (provisional)"
	cmd.Long = strings.TrimSpace(cmd.Long + "\n\n--" + name + provisionalNote)
}

// MarkFlagInternal hides a flag that exists only for Pier's own use. Any release may change or remove it.
func MarkFlagInternal(cmd *cobra.Command, name string) {
	flag := cmd.Flag(name)
	flag.Usage += " (internal)"
	flag.Hidden = true
}
