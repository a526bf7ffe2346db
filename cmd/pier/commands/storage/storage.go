// Package storage implements `pier storage`, which shows and frees disk space, and manages the bucket.
package storage

import (
	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
)

// New returns the `pier storage` command.
func New() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "storage",
		Short:   "Show and free disk space, check for damage, or keep layers in S3",
		Example: "  pier storage du\n  pier storage gc --now",
	}

	return cli.Group(cmd, newDu(), newGC(), newWhy(), newScrub(), newFsck(), newBucket())
}
