package storage

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/cmd/pier/commands/trash"
)

// newGC returns the `pier storage gc` command.
func newGC() *cobra.Command {
	s := &cli.Session{}
	var now, untagged bool

	cmd := &cobra.Command{
		Use:   "gc [REPOSITORY]",
		Short: "Show what garbage collection will free, or run it now",
		Long: "Garbage collection runs automatically: every node removes deleted images once they can no longer be\n" +
			"restored. Images that were replaced or pushed by digest stay, unless a policy limits their time with\n" +
			"--keep-untagged. With REPOSITORY, the command shows what that repository alone will free.\n\n" +
			"With --now, the nodes skip the undo period, and remove the images immediately, from REPOSITORY or else\n" +
			"from all repositories. That requires the admin permission. The untagged images that the keep-untagged\n" +
			"rule keeps stay, unless you add --untagged. Pinned images, images in use and the builds that releases\n" +
			"need always stay.",
		Example: "  pier storage gc\n  pier storage gc --now team/app\n  pier storage gc --now --untagged team/app --dry-run",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			if now {
				return collectGarbage(s, args, untagged)
			}
			if untagged {
				return cli.UsageError("--untagged removes images, so it needs --now; add --dry-run to see the effect first")
			}

			request := client.CollectionRequest{Repository: cli.OptionalArg(args)}
			_, err := s.CallAndPrint(client.GetCollection, request, printGCStatus)
			return err
		},
	}

	s.AddFlags(cmd)
	s.AsksFirst(cmd)
	cmd.Flags().BoolVar(&now, "now", false, "empty the trash and remove other garbage immediately")
	cmd.Flags().BoolVar(&untagged, "untagged", false,
		"with --now, also remove the images that were replaced or pushed by digest")

	return cmd
}

// collectGarbage runs garbage collection immediately in one repository, or in all repositories if args is empty.
func collectGarbage(s *cli.Session, args []string, untagged bool) error {
	lookUp := func() (cli.Effect, error) { return collection(s, args, untagged) }
	if proceed, err := s.LookUpAndConfirm(lookUp); !proceed {
		return err
	}

	return trash.CollectInSteps(s, client.CollectRequest{Repository: cli.OptionalArg(args), Untagged: untagged})
}

func printGCStatus(w io.Writer, c client.Collection) {
	fmt.Fprint(w, "Garbage collection runs automatically. ")
	if c.Since.IsZero() {
		fmt.Fprintln(w, "It has freed nothing yet.")
	} else {
		fmt.Fprintf(w, "It has freed %s since %s.\n", cli.FormatSize(c.Freed), cli.FormatTime(c.Since))
	}

	printUpcoming(w, c.Next)

	if c.Untagged > 0 {
		fmt.Fprintf(w, "\nUntagged images hold %s, which the keep-untagged rule keeps.\n", cli.FormatSize(c.Untagged))
		fmt.Fprintln(w, "To remove them now: pier storage gc --now --untagged [REPOSITORY]")
		fmt.Fprintln(w, "To limit how long they stay: pier policy set PATTERN --keep-untagged 30d")
	}
}

func printUpcoming(w io.Writer, next []client.Reclaimable) {
	if len(next) == 0 {
		fmt.Fprintln(w, "Nothing waits to be removed.")
		return
	}

	var total, untagged int64

	fmt.Fprintln(w)
	cli.Header(w, "REMOVED ON\tSIZE\tMOSTLY IN")
	for _, r := range next {
		cli.Row(w, cli.FormatDay(r.When), cli.FormatSize(r.Bytes), r.Repository)
		total += r.Bytes
		untagged += r.Untagged
	}

	switch {
	case untagged == 0:
		fmt.Fprintln(w, "\nTo free it now: pier storage gc --now [REPOSITORY]")
	case untagged < total:
		fmt.Fprintf(w, "\nTo free %s of it now: pier storage gc --now [REPOSITORY]\n", cli.FormatSize(total-untagged))
	}
}

// collection describes `pier storage gc --now`, with or without --untagged.
func collection(s *cli.Session, args []string, untagged bool) (cli.Effect, error) {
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
	var kept int64

	for _, repo := range repos {
		lost := repo.Reclaimable
		if untagged {
			lost += max(repo.Untagged, 0)
		} else {
			kept += max(repo.Untagged, 0)
		}

		if lost > 0 {
			losses = append(losses, repo.Name+" would lose "+cli.FormatSize(lost))
			changes = append(changes, cli.Change{Action: "remove", Kind: "garbage", Name: repo.Name, Bytes: &lost})
		}
	}

	summary := []string{removal.Summary}
	if untagged {
		summary = append(summary,
			"all untagged images would be removed even if clients pull them by digest,",
			"unless they are pinned, in use, or needed by a release")
	} else {
		summary = append(summary,
			"untagged images would be removed even if clients pull them by digest,",
			"unless they are pinned, in use, needed by a release, or kept by the keep-untagged rule")
	}

	if kept > 0 {
		summary = append(summary, "that rule keeps "+cli.FormatSize(kept)+"; add --untagged to remove those images too")
	}
	summary = append(summary, "pushes in progress may have to upload layers again")

	return cli.Effect{
		Details:  append(losses, removal.Details...),
		Summary:  strings.Join(summary, "\n"),
		Question: cli.AskToContinue,
		Changes:  append(changes, removal.Changes...),
	}, nil
}
