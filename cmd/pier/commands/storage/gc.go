package storage

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/cmd/pier/commands/trash"
)

// newGC returns the `pier storage gc` command.
func newGC() *cobra.Command {
	s := &cli.Session{}
	var now bool

	cmd := &cobra.Command{
		Use:   "gc [REPOSITORY]",
		Short: "Show what garbage collection will free, or run it now",
		Long: "Garbage collection runs automatically: every node removes deleted and replaced images once they can\n" +
			"no longer be restored. With REPOSITORY, the command shows what that repository alone will free.\n\n" +
			"With --now, the nodes remove these images immediately, from REPOSITORY or else from all\n" +
			"repositories. That requires the admin permission.",
		Example: "  pier storage gc\n  pier storage gc --now team/app",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			if now {
				return collectGarbage(s, args)
			}

			request := client.CollectionRequest{Repository: cli.OptionalArg(args)}
			_, err := cli.CallAndPrint(s, client.GetCollection, request, printGCStatus)
			return err
		},
	}

	s.AddFlags(cmd)
	s.AsksFirst(cmd)
	cmd.Flags().BoolVar(&now, "now", false, "empty the trash and remove untagged, unpinned images immediately")

	return cmd
}

// collectGarbage runs garbage collection immediately in one repository, or in all repositories if args is empty.
func collectGarbage(s *cli.Session, args []string) error {
	lookUp := func() (cli.Effect, error) { return collection(s, args) }
	if proceed, err := s.LookUpAndConfirm(lookUp); !proceed {
		return err
	}

	return trash.CollectInSteps(s, client.CollectRequest{Repository: cli.OptionalArg(args)})
}

func printGCStatus(w io.Writer, c client.Collection) {
	fmt.Fprint(w, "Garbage collection runs automatically. ")
	if c.Since.IsZero() {
		fmt.Fprintln(w, "It has freed nothing yet.")
	} else {
		fmt.Fprintf(w, "It has freed %s since %s.\n", cli.FormatSize(c.Freed), cli.FormatTime(c.Since))
	}

	if len(c.Next) == 0 {
		fmt.Fprintln(w, "Nothing waits to be removed.")
		return
	}

	fmt.Fprintln(w)
	cli.Header(w, "REMOVED ON\tSIZE\tMOSTLY IN")
	for _, r := range c.Next {
		cli.Row(w, cli.FormatDay(r.When), cli.FormatSize(r.Bytes), r.Repository)
	}

	fmt.Fprintln(w, "\nTo free it now: pier storage gc --now [REPOSITORY]")
}

// collection describes `pier storage gc --now`.
func collection(s *cli.Session, args []string) (cli.Effect, error) {
	removal, err := trash.Emptying(s, args)
	if err != nil {
		return cli.Effect{}, err
	}

	repos, err := s.Repositories(cli.OptionalArg(args), true)
	if err != nil {
		return cli.Effect{}, err
	}

	var losses []string
	var changes []cli.Change
	for _, repo := range repos {
		if repo.Reclaimable > 0 {
			losses = append(losses, repo.Name+" would lose "+cli.FormatSize(repo.Reclaimable))
			changes = append(changes, cli.Change{Action: "remove", Kind: "garbage", Name: repo.Name, Bytes: &repo.Reclaimable})
		}
	}

	return cli.Effect{
		Details: append(losses, removal.Details...),
		Summary: removal.Summary + "\n" +
			"untagged images would be removed even if clients pull them by digest,\n" +
			"unless they are pinned, in use, or needed by a release\n" +
			"pushes in progress may have to upload layers again",
		Question: cli.AskToContinue,
		Changes:  append(changes, removal.Changes...),
	}, nil
}
