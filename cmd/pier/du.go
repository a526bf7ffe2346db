package main

import (
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"
)

func newDu() *cobra.Command {
	o := &controlOptions{}

	cmd := &cobra.Command{
		Use:   "du [PATTERN]",
		Short: "Show which repositories fill the disks",
		Long: "The largest repositories come first.\n\n" +
			"  SIZE         A shared layer counts in each repository, although a disk stores it only once.\n" +
			"  RECLAIMABLE  The size of images without a tag, such as deleted and replaced ones. Pier frees this\n" +
			"               space when they can no longer be restored. `pier gc --now` frees it at once.\n" +
			"  PULLED       The time of the last pull. It is exact to ten minutes.",
		Example: "  pier du\n  pier du 'team/**' -o json",
		Args:    cobra.MaximumNArgs(1),
		RunE:    o.showDiskUsage,
	}
	o.addFlags(cmd)

	return cmd
}

func (o *controlOptions) showDiskUsage(cmd *cobra.Command, args []string) error {
	repos, err := o.repositories(cmd, optionalArg(args), true)
	if err != nil {
		return err
	}

	slices.SortStableFunc(repos, repoOrders["size"])
	return o.print(cmd, repos, func(w io.Writer) {
		fmt.Fprintln(w, "REPOSITORY\tTAGS\tSIZE\tRECLAIMABLE\tPUSHED\tPULLED")
		for _, r := range repos {
			fmt.Fprintf(w, "%s\t%d\t%s\t%s\t%s\t%s\n", r.Name, r.Tags, size(r.Bytes), size(r.Reclaimable),
				ago(r.Pushed), ago(r.Pulled))
		}
	})
}
