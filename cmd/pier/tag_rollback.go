package main

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
)

func newRollback(o *controlOptions) *cobra.Command {
	to := ""
	cmd := &cobra.Command{
		Use: "rollback REPOSITORY:TAG", Short: "Point a tag at an image that it had before", Args: cobra.ExactArgs(1),
		Long: "Without --to, the tag goes back to its previous image, and each further rollback goes further back.\n" +
			"A deleted tag is restored. Pier remembers the last 100 moves of a tag, and older ones while they can be\n" +
			"undone. With a digest, --to takes any image of the repository or of its trash.",
		Example: "  pier tag rollback team/app:latest\n  pier tag rollback team/app:latest --to '2026-12-01 17:40'",
		RunE: func(cmd *cobra.Command, args []string) error {
			i, err := parseTag(args[0])
			if err != nil {
				return err
			}
			moves, err := callAPI(cmd, o, client.TagHistory, client.TagRequest{Repository: i.repo, Tag: i.tag})
			if err != nil {
				return err
			}
			m, err := chooseMove(moves, to)
			if err != nil && to != "" { // the history may lack an image that the repository still has
				in := client.DigestRequest{Repository: i.repo, Digest: to}
				if whole, unknown := callAPI(cmd, o, client.CompleteDigest, in); unknown == nil {
					m, err = client.Move{Digest: whole}, nil
				}
			}
			if err != nil {
				return err
			}
			done := fmt.Sprintf("%s is %s now", i, shortDigest(m.Digest))
			if !m.Time.IsZero() {
				done = fmt.Sprintf("%s is %s again, as of %s", i, shortDigest(m.Digest), localTime(m.Time))
			}
			in := client.SetTagsRequest{Repository: i.repo, Digest: m.Digest, Tags: []string{i.tag}, Replace: true}
			_, err = callAndPrint(cmd, o, client.SetTags, in, printLine(done))
			return err
		},
	}
	cmd.Flags().StringVar(&to, "to", "",
		"digest, other tag of the image, or time such as 2026-12-01 or '2026-12-01 17:40'")
	return cmd
}

// chooseMove returns the newest move to the image that --to selects. Without --to, it chooses the previous image.
func chooseMove(moves []client.Move, to string) (client.Move, error) {
	at, isTime := parseMoment(to)
	i := previousMove(moves)
	if to != "" {
		i = slices.IndexFunc(moves, func(m client.Move) bool { return slices.Contains(m.Tags, to) })
	}
	if to != "" && i < 0 {
		i = slices.IndexFunc(moves, func(m client.Move) bool {
			return m.Digest != "" && (isTime && !m.Time.After(at) || !isTime && hasDigest(m.Digest, to))
		})
	}
	switch {
	case i < 0 && to == "":
		return client.Move{}, errors.New("the tag has had no other image before this one; " +
			"`pier tag history` lists its images, and --to chooses one")
	case i < 0:
		return client.Move{}, fmt.Errorf("the tag had no image %s; `pier tag history` lists them", to)
	case moves[i].Gone:
		return client.Move{}, fmt.Errorf("%s is gone; `pier tag history` shows which images can be restored",
			shortDigest(moves[i].Digest))
	}
	return moves[i], nil
}

// previousMove returns the index of the move to go back to, or -1. It replays the history on a stack, on which each
// rollback drops the images that it has undone.
func previousMove(moves []client.Move) int {
	var stack []int
	for i, m := range slices.Backward(moves) {
		if m.Digest == "" {
			continue
		}
		for depth, earlier := range slices.Backward(stack) {
			if moves[earlier].Digest == m.Digest && (m.Returned || depth == len(stack)-1) {
				stack = stack[:depth]
				break
			}
		}
		stack = append(stack, i)
	}
	if len(stack) > 0 && moves[0].Digest != "" { // a deleted tag goes back to its last image
		stack = stack[:len(stack)-1]
	}
	if len(stack) == 0 {
		return -1
	}
	return stack[len(stack)-1]
}

// parseMoment parses a local time or day, and returns the end of that minute or day.
func parseMoment(text string) (time.Time, bool) {
	for _, layout := range []string{"2006-01-02 15:04", timeLayout} {
		if t, err := time.ParseInLocation(layout, text, time.Local); err == nil {
			return t.Add(time.Minute), true
		}
	}
	if t, err := time.Parse(time.RFC3339, text); err == nil { // as in JSON
		return t, true
	}
	t, err := time.ParseInLocation("2006-01-02", text, time.Local)
	return t.AddDate(0, 0, 1), err == nil
}
