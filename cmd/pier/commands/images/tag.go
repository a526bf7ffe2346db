package images

import (
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// NewImage returns the `pier image` command.
func NewImage() *cobra.Command {
	s := &cli.Session{}
	return s.Group("image", "List, inspect, tag, delete, roll back and verify images",
		"  pier image ls team/app\n  pier image rollback team/app:latest",
		newTagList(s), newInspect(), newAddTag(s), newRm(), newHistory(s), newRollback(s), newInUse())
}

func newTagList(s *cli.Session) *cobra.Command {
	var limit cli.LimitFlag
	var all bool

	cmd := &cobra.Command{
		Use:   "ls REPOSITORY",
		Short: "List tags, the most recently pushed first",
		Long: "Tags of signatures and other attachments, such as sha256-….sig, are hidden unless you pass --all.\n" +
			"The ATTACHED column shows them next to the image that they belong to. The FINDINGS column\n" +
			"counts the vulnerabilities, and appears if any listed image has been scanned.",
		Example: "  pier image ls team/app\n  pier image ls team/app -o json",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return listTags(s, client.ListRequest{Repository: args[0], Platforms: !s.Quiet(), Fold: !all}, s.Limit(limit))
		},
	}
	limit.Add(cmd, 50, "tags")
	cmd.Flags().BoolVar(&all, "all", false, "also list the tags of signatures, attestations and SBOMs")

	return cmd
}

func listTags(s *cli.Session, request client.ListRequest, limit int) error {
	tags, more, err := s.Tags(request, limit)
	if err != nil {
		return err
	}

	if more {
		defer s.WarnOfLimit("older tags", limit)
	}

	return s.Print(tags, func(w io.Writer) { printTags(w, request.Repository, tags) })
}

func printTags(w io.Writer, repo string, tags []client.Tag) {
	namesByDigest := make(map[string][]string)
	for _, tag := range tags {
		namesByDigest[tag.Digest] = append(namesByDigest[tag.Digest], tag.Name)
	}

	cli.Header(w, "TAG\tIMAGE\tSIZE\tPLATFORMS\tPUSHED\tBY\tPULLED\tATTACHED?\tBLOCKED?\tFINDINGS?\tALSO",
		"PUSHED", "SIZE", "IMAGE", "ALSO", "BY", "PULLED", "ATTACHED", "PLATFORMS")

	for _, tag := range tags {
		findings := "-"
		if tag.Findings != nil {
			findings = describeFindings(*tag.Findings)
		}

		otherNames := slices.Clone(namesByDigest[tag.Digest])
		otherNames = slices.DeleteFunc(otherNames, func(name string) bool { return name == tag.Name })

		cli.NamedRow(w, repo+":"+tag.Name, tag.Name, cli.ShortDigest(tag.Digest), cli.FormatSize(tag.Bytes),
			strings.Join(tag.Platforms, " "), cli.Ago(tag.Pushed), cli.UserName(tag.By), cli.Ago(tag.Pulled),
			strings.Join(tag.Attached, " "), cli.State(whyBlocked(tag)), cli.State(findings), strings.Join(otherNames, " "))
	}
}

// whyBlocked says why a signature policy blocks a tag's image. It returns "" if the image can be pulled.
func whyBlocked(tag client.Tag) string {
	switch {
	case tag.SignaturesUnread:
		return "unknown; run `pier image verify`"
	case len(tag.MissingSigners) > 0:
		return "not signed by " + strings.Join(tag.MissingSigners, ", ")
	}
	return ""
}

func newHistory(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "history REPOSITORY:TAG",
		Short:   "Show which images a tag has pointed at, who changed it, and when",
		Example: "  pier image history team/app:latest",
		Args:    cobra.ExactArgs(1),
		RunE:    s.Bind(showHistory),
	}
}

func showHistory(s *cli.Session, args []string) error {
	img, err := cli.ParseTag(args[0])
	if err != nil {
		return err
	}

	var moves []client.Move
	request := client.TagRequest{Repository: img.Repo, Tag: img.Tag}
	for page, err := range cli.Pages(s, client.TagHistory, request, cli.NextMoves) {
		if err != nil {
			return err
		}

		moves = appendOlderMoves(moves, page)
	}

	return s.Print(moves, func(w io.Writer) { printHistory(w, moves) })
}

// appendOlderMoves appends a page to a history. The page repeats entries if the tag was pushed since the last request.
func appendOlderMoves(moves, page []client.Move) []client.Move {
	if len(moves) == 0 {
		return page
	}

	last := moves[len(moves)-1]
	isLast := func(move client.Move) bool { return move.Digest == last.Digest && move.Time.Equal(last.Time) }

	return append(moves, page[slices.IndexFunc(page, isLast)+1:]...)
}

func printHistory(w io.Writer, moves []client.Move) {
	cli.Header(w, "WHEN\tBY\tIMAGE\tSIZE\tALSO\t", "BY", "ALSO", "SIZE")

	for i, move := range moves {
		if move.Digest == "" {
			cli.Row(w, cli.FormatTime(move.Time), cli.UserName(move.By), "deleted")
			continue
		}

		status := "can come back"
		switch {
		case i == 0:
			status = "now"
		case move.Gone:
			status = "gone"
		case !move.Until.IsZero():
			status += " until " + cli.FormatDay(move.Until)
		}

		cli.Row(w, cli.FormatTime(move.Time), cli.UserName(move.By),
			cli.ShortDigest(move.Digest), cli.FormatSize(move.Bytes), strings.Join(move.Tags, " "), cli.State(status))
	}
}
