// Package image implements `pier image`, which lists, tags, deletes and verifies images.
package image

import (
	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
)

// New returns the `pier image` command.
func New() *cobra.Command {
	s := &cli.Session{}
	return s.Group("image", "List, inspect, tag, delete, roll back and verify images",
		"  pier image ls team/app\n  pier image rollback team/app:latest",
		newList(s), newShow(), newTag(s), newRemove(), newHistory(s), newRollback(s), newInUse(), newVerify())
}
