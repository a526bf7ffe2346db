package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
)

func newTag() *cobra.Command {
	o := &controlOptions{}
	return o.group("tag", "Show tags and their history, and roll them back",
		"  pier tag ls team/app\n  pier tag rollback team/app:latest", newTagList(o), newHistory(o), newRollback(o))
}

func newTagList(o *controlOptions) *cobra.Command {
	limit := 0
	cmd := &cobra.Command{
		Use: "ls REPOSITORY", Short: "List tags, the most recently pushed first", Args: cobra.ExactArgs(1),
		Example: "  pier tag ls team/app\n  pier tag ls team/app --limit 1000 -o json",
		RunE: func(cmd *cobra.Command, args []string) error {
			if limit < 1 {
				return usageError("--limit: want at least 1")
			}
			tags, more, err := o.tags(cmd, args[0], true, limit)
			if err != nil {
				return err
			}
			names := make(map[string][]string) // the tags of each digest
			for _, t := range tags {
				names[t.Digest] = append(names[t.Digest], t.Name)
			}
			return o.print(cmd, tags, func(w io.Writer) {
				fmt.Fprintln(w, "TAG\tIMAGE\tSIZE\tPLATFORMS\tPUSHED\tBY\tPULLED\tALSO")
				for _, t := range tags {
					var also []string
					for _, name := range names[t.Digest] {
						if name != t.Name {
							also = append(also, name)
						}
					}
					fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", t.Name, shortDigest(t.Digest), size(t.Bytes),
						strings.Join(t.Platforms, " "), ago(t.Pushed), userName(t.By), ago(t.Pulled), strings.Join(also, " "))
				}
				if more {
					fmt.Fprintln(w, "There are more tags; add --limit")
				}
			})
		},
	}
	cmd.Flags().IntVar(&limit, "limit", 50, "maximum number of tags")
	return cmd
}

func newHistory(o *controlOptions) *cobra.Command {
	return &cobra.Command{
		Use: "history REPOSITORY:TAG", Short: "Show a tag's images, with the time and user of each change",
		Args: cobra.ExactArgs(1), Example: "  pier tag history team/app:latest",
		RunE: func(cmd *cobra.Command, args []string) error {
			i, err := parseTag(args[0])
			if err != nil {
				return err
			}
			_, err = call(cmd, o, client.TagHistory, client.TagRequest{Repository: i.repo, Tag: i.tag}, printHistory)
			return err
		},
	}
}

func printHistory(w io.Writer, moves []client.Move) {
	fmt.Fprintln(w, "WHEN\tBY\tIMAGE\tSIZE\t")
	for n, m := range moves {
		status := "can come back"
		switch {
		case m.Digest == "":
			fmt.Fprintf(w, "%s\t%s\tdeleted\t\t\n", localTime(m.Time), userName(m.By))
			continue
		case n == 0:
			status = "now"
		case m.Gone:
			status = "gone"
		case !m.Until.IsZero():
			status += " until " + day(m.Until)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", localTime(m.Time), userName(m.By), shortDigest(m.Digest), size(m.Bytes),
			status)
	}
}
