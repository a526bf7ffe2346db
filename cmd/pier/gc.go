package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
)

func newGC() *cobra.Command {
	s := &controlOptions{}
	var now bool

	cmd := &cobra.Command{
		Use:   "gc [REPOSITORY]",
		Short: "Show what garbage collection will free, or run it now",
		Long: "Garbage collection runs automatically: every node removes deleted and replaced images once they can\n" +
			"no longer be restored. With REPOSITORY, the command shows what that repository alone will free.\n\n" +
			"With --now, the nodes remove these images immediately, from REPOSITORY or else from all\n" +
			"repositories. That requires the admin permission.",
		Example: "  pier gc\n  pier gc --now team/app",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			if now {
				return collectGarbage(s, args)
			}

			request := client.CollectionRequest{Repository: optionalArg(args)}
			_, err := callAndPrint(s, client.GetCollection, request, printGCStatus)
			if isUnknownField(err) {
				return errors.New("this node can't forecast a single repository; upgrade it, or use `pier du`")
			}
			return err
		},
	}

	s.addFlags(cmd)
	s.asksFirst(cmd)
	cmd.Flags().BoolVar(&now, "now", false, "empty the trash and remove untagged, unpinned images immediately")

	return cmd
}

// collectGarbage runs garbage collection immediately in one repository, or in all repositories if args is empty.
func collectGarbage(s *controlOptions, args []string) error {
	lookUp := func() (effect, error) { return collection(s, args) }
	if proceed, err := s.lookUpAndConfirm(lookUp); !proceed {
		return err
	}

	return collectInSteps(s, client.CollectRequest{Repository: optionalArg(args)})
}

// collectInSteps runs a garbage collection as a series of short requests, so that no proxy times out. It shows the
// progress and prints the total.
func collectInSteps(s *controlOptions, request client.CollectRequest) error {
	bar := newProgress(s.cmd)
	defer bar.clear()

	var total client.Collected
	request.Stepwise = true

	for {
		step, err := callAPI(s, client.Collect, request)
		if isUnknownField(err) {
			// Version 0.1.0 does all the work in one request.
			whole := client.CollectRequest{Repository: request.Repository, Trash: request.Trash}
			step, err = callAPI(s, client.Collect, whole)
		}
		if err != nil && request.Resume != "" {
			bar.clear()
			s.warn(fmt.Sprintf("stopped after freeing at least %s; run the command again to continue", size(total.Freed)))
		}
		if err != nil {
			return err
		}

		total.Removed += step.Removed
		total.Freed += step.Freed
		total.Waiting = append(total.Waiting, step.Waiting...)
		if step.Resume == "" {
			break
		}

		request.Resume = step.Resume
		bar.update(0, unknownTotal, "removed "+counted(total.Removed, "item")+" and freed "+size(total.Freed))
	}

	slices.Sort(total.Waiting)
	total.Waiting = slices.Compact(total.Waiting)

	bar.clear()
	return s.print(total, func(w io.Writer) { printGCResult(w, total) })
}

func printGCStatus(w io.Writer, c client.Collection) {
	fmt.Fprint(w, "Garbage collection runs automatically. ")
	if c.Since.IsZero() {
		fmt.Fprintln(w, "It has freed nothing yet.")
	} else {
		fmt.Fprintf(w, "It has freed %s since %s.\n", size(c.Freed), localTime(c.Since))
	}

	if len(c.Next) == 0 {
		fmt.Fprintln(w, "Nothing waits to be removed.")
		return
	}

	fmt.Fprintln(w, "\nREMOVED ON\tSIZE\tMOSTLY IN")
	for _, r := range c.Next {
		fmt.Fprintf(w, "%s\t%s\t%s\n", day(r.When), size(r.Bytes), r.Repository)
	}

	fmt.Fprintln(w, "\nTo free it now: pier gc --now [REPOSITORY]")
}

func printGCResult(w io.Writer, c client.Collected) {
	fmt.Fprintf(w, "freed %s on each node\n", size(c.Freed))
	if len(c.Waiting) > 0 {
		fmt.Fprintf(w, "%s did not answer, and will remove the files later\n", strings.Join(c.Waiting, ", "))
	}
}

// collection describes `pier gc --now`.
func collection(s *controlOptions, args []string) (effect, error) {
	removal, err := trashEmptying(s, args)
	if err != nil {
		return effect{}, err
	}

	repos, err := s.repositories(optionalArg(args), true)
	if err != nil {
		return effect{}, err
	}

	var losses []string
	for _, repo := range repos {
		if repo.Reclaimable > 0 {
			losses = append(losses, repo.Name+" would lose "+size(repo.Reclaimable))
		}
	}

	return effect{
		details: append(losses, removal.details...),
		summary: removal.summary + "\n" +
			"untagged images would be removed unless an import has pinned them, even if clients pull them by digest\n" +
			"pushes in progress may have to upload layers again",
		question: askToContinue,
	}, nil
}
