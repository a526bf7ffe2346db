package image

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/units"
)

func newRollback(s *cli.Session) *cobra.Command {
	var to string
	var waiting scanWait

	cmd := &cobra.Command{
		Use:   "rollback REPOSITORY:TAG",
		Short: "Roll a tag back to an earlier image",
		Long: "Without --to, the tag returns to the image that it had before, whichever tool moved it. Each further\n" +
			"rollback goes one step further back. Rolling back a deleted tag restores it.\n\n" +
			"Pier remembers the last 100 changes of a tag, and older ones for as long as they can be undone. If\n" +
			"you give --to a digest, it can be that of any image in the repository or its trash.",
		Example: "  pier image rollback team/app:latest --dry-run\n" +
			"  pier image rollback team/app:latest --to '2026-12-01 17:40'",
		Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return rollBack(s, args[0], to, waiting)
		},
	}
	cmd.Flags().StringVar(&to, "to", "",
		"image to return to: its digest, another of its tags, or a time such as '2026-12-01 17:40' or 2026-12-01")
	cmd.Flags().BoolVar(&s.DryRun, "dry-run", false, "show the image to return to, without moving the tag")
	waiting.addFlags(cmd)

	return cmd
}

func rollBack(s *cli.Session, arg, to string, waiting scanWait) error {
	img, err := cli.ParseTag(arg)
	if err != nil {
		return err
	}
	if img.Digest != "" {
		return cli.UsageError("%q: want REPOSITORY:TAG; name the image to return to with --to", arg)
	}

	to, err = withinRepository(s, img.Repo, to)
	if err != nil {
		return err
	}

	target, err := rollbackTarget(s, img, to)
	if err != nil {
		return err
	}

	if s.DryRun {
		return previewRollback(s, img, target)
	}

	outcome := fmt.Sprintf("%s is %s now", img, cli.ShortDigest(target.Digest))
	if !target.Time.IsZero() {
		outcome = fmt.Sprintf("%s is %s again, as of %s", img, cli.ShortDigest(target.Digest), cli.FormatTime(target.Time))
	}

	request := client.SetTagsRequest{
		Repository: img.Repo,
		Digest:     target.Digest,
		Tags:       []string{img.Tag},
		Replace:    true,
		Rollback:   true,
	}
	return waiting.setTags(s, request, outcome)
}

// withinRepository reduces the full name of an image in --to to its digest or its tag. Other values stay as they are.
func withinRepository(s *cli.Session, repo, to string) (string, error) {
	name, err := s.WithoutHost(to)
	if err != nil {
		return "", err
	}

	img := cli.ParseImage(name)
	if img.Repo != repo {
		return to, nil
	}
	return cmp.Or(img.Digest, img.Tag, to), nil
}

// previewRollback shows where a rollback would move a tag.
func previewRollback(s *cli.Session, img cli.Image, target client.Move) error {
	page, err := s.Call(client.ListTags, client.TagsRequest{Repository: img.Repo, Tag: img.Tag})
	if err != nil {
		return err
	}

	destination := cli.ShortDigest(target.Digest)
	if len(target.Tags) > 0 {
		destination += " (" + strings.Join(target.Tags, ", ") + ")"
	}
	if !target.Time.IsZero() {
		destination += ", as of " + cli.FormatTime(target.Time)
	}

	name := img.String() + "@" + target.Digest
	if len(page.Tags) == 0 {
		summary := fmt.Sprintf("%s would be restored at %s", img, destination)
		return s.ShowEffect(cli.Effect{Summary: summary, Changes: cli.Adds("tag", name)})
	}

	var planned cli.Effect
	switch current := page.Tags[0]; {
	case current.Digest == target.Digest:
		planned.Summary = fmt.Sprintf("%s would stay at %s", img, destination)
	case current.Immutable:
		planned.Summary = fmt.Sprintf("the rollback to %s would be refused, because %s is immutable", destination, img)
		planned.Refused = true
	default:
		planned.Summary = fmt.Sprintf("%s would move from %s to %s", img, cli.ShortDigest(current.Digest), destination)
		planned.Changes = cli.Alters("tag", name)
	}
	return s.ShowEffect(planned)
}

// rollbackTarget returns the entry of the tag's history to roll back to. If --to names an image that isn't in the
// history, only the Digest of the result is set.
func rollbackTarget(s *cli.Session, img cli.Image, to string) (client.Move, error) {
	history, err := s.Call(client.TagHistory, client.TagRequest{Repository: img.Repo, Tag: img.Tag})
	if err != nil {
		return client.Move{}, err
	}

	move, historyErr := chooseMove(history, to)
	if historyErr == nil || to == "" {
		return move, historyErr
	}

	// The repository may still have an image with that digest, although the tag's history doesn't mention it.
	digest, err := s.Call(client.CompleteDigest, client.DigestRequest{Repository: img.Repo, Digest: to})
	if err != nil {
		return client.Move{}, historyErr
	}

	return client.Move{Digest: digest}, nil
}

// chooseMove returns the history entry that --to selects. Without --to, the result is the entry for the tag's previous
// image. moves is the tag's history, newest first. chooseMove fails if there is no such entry, or if the entry's image
// was removed.
func chooseMove(moves []client.Move, to string) (client.Move, error) {
	i := findMove(moves, to)
	_, timeErr := units.ParsePeriod(to, time.Local)

	switch {
	case i < 0 && errors.Is(timeErr, units.ErrZone):
		return client.Move{}, cli.UsageError("--to %q is ambiguous: %w", to, timeErr)
	case i < 0 && to == "":
		return client.Move{}, errors.New("the tag is at the oldest image of its history; " +
			"`pier image history` lists its images, and --to chooses one")
	case i < 0:
		return client.Move{}, cli.NoSuchImage("the tag had no image that matches %s; "+
			"`pier image history` lists its earlier images",
			to)
	case moves[i].Gone:
		return client.Move{}, cli.NoSuchImage("image %s is gone permanently; "+
			"`pier image history` shows which images can be restored",
			cli.ShortDigest(moves[i].Digest))
	}

	return moves[i], nil
}

// findMove returns the index of the newest history entry that --to selects, or -1. It tries the value first as another
// tag of the image, then as a time, and finally as a digest.
func findMove(moves []client.Move, to string) int {
	if to == "" {
		return client.PreviousMove(moves)
	}

	byTag := slices.IndexFunc(moves, func(m client.Move) bool { return slices.Contains(m.Tags, to) })
	if byTag >= 0 {
		return byTag
	}

	if period, err := units.ParsePeriod(to, time.Local); err == nil {
		return slices.IndexFunc(moves, func(m client.Move) bool { return m.Digest != "" && !m.Time.After(period.Last) })
	}

	return slices.IndexFunc(moves, func(m client.Move) bool { return m.Digest != "" && cli.HasDigest(m.Digest, to) })
}
