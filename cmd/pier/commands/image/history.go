package image

import (
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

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
	for page, err := range s.Pages(client.TagHistory, request, cli.NextMoves) {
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
