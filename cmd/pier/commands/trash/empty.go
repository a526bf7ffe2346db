package trash

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/pattern"
)

func newEmpty(s *cli.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "empty [REPOSITORY]",
		Short: "Empty the trash, so that deleted images can't be restored",
		Long: "The command permanently removes the deleted tags, images and repositories from all nodes, along with\n" +
			"the layers that no other image uses. The images can then no longer be pulled by digest. With\n" +
			"REPOSITORY, only the trash of that repository is emptied.\n\n" +
			"This requires the admin permission.",
		Example: "  pier trash empty team/app",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return CollectInSteps(s, client.CollectRequest{Repository: cli.OptionalArg(args), Trash: true})
		},
	}

	return s.AsksAbout(Emptying, cmd)
}

// Emptying describes `pier trash empty`.
func Emptying(s *cli.Session, args []string) (cli.Effect, error) {
	repo := cli.OptionalArg(args)
	if repo != "" && !pattern.Pattern(repo).IsLiteral() {
		return cli.Effect{}, cli.UsageError("%q is a pattern; name one repository, or none for the whole registry", repo)
	}

	trash, err := Fetch(s, cli.Image{Repo: repo}, cli.NoLimit)
	if err != nil {
		return cli.Effect{}, err
	}
	if len(trash) == 0 {
		return cli.Effect{Summary: "the trash is empty"}, nil
	}

	var changes []cli.Change
	for _, entry := range trash {
		name := deletedImage(entry).String()
		changes = append(changes, cli.Change{Action: "remove", Kind: "trash entry", Name: name, Bytes: &entry.Bytes})
	}

	return cli.Effect{
		Details:  deletedNames(trash),
		Summary:  cli.Counted(len(trash), "item") + " in the trash could no longer be restored or pulled by digest",
		Question: cli.AskToContinue,
		Changes:  changes,
	}, nil
}

// CollectInSteps runs a garbage collection as a series of short requests, so that no proxy times out. It shows the
// progress and prints the total.
func CollectInSteps(s *cli.Session, request client.CollectRequest) error {
	bar := cli.NewProgress(s.Cmd)
	defer bar.Clear()

	var total client.Collected
	request.Stepwise = true

	for {
		step, err := s.Call(client.Collect, request)
		if err != nil && request.Resume != "" {
			bar.Clear()
			s.Warn(fmt.Sprintf("stopped after freeing at least %s; run the command again to continue",
				cli.FormatSize(total.Freed)))
		}
		if err != nil {
			return err
		}

		total.Removed += step.Removed
		total.Freed += step.Freed
		total.Untagged = step.Untagged
		total.Kept = append(total.Kept, step.Kept...)
		total.Waiting = append(total.Waiting, step.Waiting...)
		if step.Resume == "" {
			break
		}

		request.Resume = step.Resume
		bar.Update(0, cli.UnknownTotal,
			"removed "+cli.Counted(total.Removed, "item")+" and freed "+cli.FormatSize(total.Freed))
	}

	total.Kept = slices.Compact(slices.Sorted(slices.Values(total.Kept)))
	total.Waiting = slices.Compact(slices.Sorted(slices.Values(total.Waiting)))

	bar.Clear()
	return s.Print(total, func(w io.Writer) { PrintGCResult(w, total) })
}

// PrintGCResult prints the space that a garbage collection has freed or spared, and the nodes that have yet to free it.
func PrintGCResult(w io.Writer, c client.Collected) {
	fmt.Fprintf(w, "freed %s\n", cli.FormatSize(c.Freed))
	if c.Untagged > 0 {
		fmt.Fprintf(w, "kept %s of untagged images; add --untagged to remove them too\n", cli.FormatSize(c.Untagged))
	}
	if len(c.Waiting) > 0 {
		fmt.Fprintf(w, "%s did not answer, and will remove the files later\n", strings.Join(c.Waiting, ", "))
	}
}
