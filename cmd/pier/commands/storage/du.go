package storage

import (
	"io"
	"slices"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/cmd/pier/commands/repo"
)

// newDu returns the `pier storage du` command.
func newDu() *cobra.Command {
	s := &cli.Session{}

	cmd := &cobra.Command{
		Use:   "du [PATTERN]",
		Short: "Show the disk usage of each repository",
		Long: "The largest repositories come first.\n\n" +
			"  SIZE         A shared layer counts in each repository, although a disk stores it only once.\n" +
			"  RECLAIMABLE  The size of deleted images, and of others that only wait for garbage collection.\n" +
			"               `pier storage gc --now` frees it immediately.\n" +
			"  UNTAGGED     The size of the images that were replaced or pushed by digest, and that the keep-untagged\n" +
			"               rule keeps. `pier storage gc --now --untagged` frees it. You need the push permission to\n" +
			"               see it. Pinned images don't count.\n" +
			"  PULLED       The time of the last pull, accurate to ten minutes.\n\n" + repo.TagsHelp,
		Example: "  pier storage du\n  pier storage du 'team/**' -o json",
		Args:    cobra.MaximumNArgs(1),
		RunE:    s.Bind(showDiskUsage),
	}
	s.AddFlags(cmd)

	return cmd
}

func showDiskUsage(s *cli.Session, args []string) error {
	repos, err := s.BrowseRepositories(cli.OptionalArg(args), true)
	if err != nil {
		return err
	}

	slices.SortStableFunc(repos, repo.Orders["size"])
	return s.Print(repos, func(w io.Writer) {
		cli.Header(w, "REPOSITORY\tTAGS\tSIZE\tRECLAIMABLE\tUNTAGGED\tPUSHED\tPULLED", "TAGS", "PUSHED", "PULLED")
		for _, r := range repos {
			untagged := cli.FormatSize(r.Untagged)
			if r.Untagged == client.NotComputed {
				untagged = "-"
			}

			cli.Row(w, r.Name, repo.ImageTags(r), cli.FormatSize(r.Bytes), cli.FormatSize(r.Reclaimable), untagged,
				cli.Ago(r.Pushed), cli.Ago(r.Pulled))
		}
	})
}
