package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
)

func newRollback(o *controlOptions) *cobra.Command {
	to := ""
	cmd := &cobra.Command{
		Use: "rollback REPOSITORY:TAG", Short: "Point a tag at an image that it had before", Args: cobra.ExactArgs(1),
		Long: "Without --to, the tag goes back to its previous image. A deleted tag is restored.\n" +
			"Pier remembers the last 100 moves of a tag, and older ones while they can be undone.",
		Example: "  pier tag rollback team/app:latest\n  pier tag rollback team/app:latest --to '2026-12-01 17:40'",
		RunE: func(cmd *cobra.Command, args []string) error {
			i, err := parseTag(args[0])
			if err != nil {
				return err
			}
			moves, err := do(cmd, o, client.TagHistory, client.TagRequest{Repository: i.repo, Tag: i.tag})
			if err != nil {
				return err
			}
			m, err := chooseMove(moves, to)
			if err != nil {
				return err
			}
			in := client.SetTagsRequest{Repository: i.repo, Digest: m.Digest, Tags: []string{i.tag}, Replace: true}
			_, err = call(cmd, o, client.SetTags, in,
				printLine(fmt.Sprintf("%s is %s again, as of %s", i, shortDigest(m.Digest), localTime(m.Time))))
			return err
		},
	}
	cmd.Flags().StringVar(&to, "to", "", "digest, or time such as 2026-12-01 or '2026-12-01 17:40'")
	return cmd
}

// chooseMove returns the newest move to the image that --to selects. Without --to, it chooses the previous image.
func chooseMove(moves []client.Move, to string) (client.Move, error) {
	at, isTime := parseMoment(to)
	for _, m := range moves {
		switch {
		case m.Digest == "" || to == "" && m.Digest == moves[0].Digest:
			continue
		case isTime && m.Time.After(at), to != "" && !isTime && !strings.HasPrefix(m.Digest, to):
			continue
		case m.Gone:
			return m, fmt.Errorf("%s is gone; `pier tag history` shows which images can be restored", shortDigest(m.Digest))
		}
		return m, nil
	}
	if to == "" {
		return client.Move{}, fmt.Errorf("the tag has had no other image")
	}
	return client.Move{}, fmt.Errorf("the tag had no image %s; `pier tag history` lists them", to)
}

// parseMoment parses a local time or day, and returns the end of that minute or day.
func parseMoment(text string) (time.Time, bool) {
	if t, err := time.ParseInLocation("2006-01-02 15:04", text, time.Local); err == nil {
		return t.Add(time.Minute), true
	}
	t, err := time.ParseInLocation("2006-01-02", text, time.Local)
	return t.AddDate(0, 0, 1), err == nil
}
