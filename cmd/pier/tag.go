package main

import (
	"fmt"
	"io"
	"slices"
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
	limit, all := 0, false
	cmd := &cobra.Command{
		Use: "ls REPOSITORY", Short: "List tags, the most recently pushed first", Args: cobra.ExactArgs(1),
		Long:    "Tags such as sha256-….sig are not listed. The column ATTACHED names them beside their image.",
		Example: "  pier tag ls team/app\n  pier tag ls team/app --limit 1000 -o json",
		RunE: func(cmd *cobra.Command, args []string) error {
			if limit < 1 {
				return usageError("--limit: want at least 1")
			}
			tags, more, err := o.tags(cmd, client.ListRequest{Repository: args[0], Platforms: true, Fold: !all}, limit)
			if err != nil {
				return err
			}
			return o.print(cmd, tags, func(w io.Writer) {
				printTags(w, tags)
				if more {
					fmt.Fprintln(w, "There are more tags; add --limit")
				}
			})
		},
	}
	cmd.Flags().IntVar(&limit, "limit", 50, "maximum number of tags")
	cmd.Flags().BoolVar(&all, "all", false, "also list the tags of signatures, attestations and SBOMs")
	return cmd
}

func printTags(w io.Writer, tags []client.Tag) {
	names := make(map[string][]string) // the tags of each digest
	for _, t := range tags {
		names[t.Digest] = append(names[t.Digest], t.Name)
	}
	attached := slices.ContainsFunc(tags, func(t client.Tag) bool { return len(t.Attached) > 0 })
	fmt.Fprint(w, "TAG\tIMAGE\tSIZE\tPLATFORMS\tPUSHED\tBY\tPULLED\t")
	if attached {
		fmt.Fprint(w, "ATTACHED\t")
	}
	fmt.Fprintln(w, "ALSO")
	for _, t := range tags {
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t", t.Name, shortDigest(t.Digest), size(t.Bytes),
			strings.Join(t.Platforms, " "), ago(t.Pushed), userName(t.By), ago(t.Pulled))
		if attached {
			fmt.Fprintf(w, "%s\t", strings.Join(t.Attached, " "))
		}
		also := slices.DeleteFunc(slices.Clone(names[t.Digest]), func(name string) bool { return name == t.Name })
		fmt.Fprintln(w, strings.Join(also, " "))
	}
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
			_, err = callAndPrint(cmd, o, client.TagHistory, client.TagRequest{Repository: i.repo, Tag: i.tag}, printHistory)
			return err
		},
	}
}

func printHistory(w io.Writer, moves []client.Move) {
	fmt.Fprintln(w, "WHEN\tBY\tIMAGE\tSIZE\tALSO\t")
	for n, m := range moves {
		status := "can come back"
		switch {
		case m.Digest == "":
			fmt.Fprintf(w, "%s\t%s\tdeleted\t\t\t\n", localTime(m.Time), userName(m.By))
			continue
		case n == 0:
			status = "now"
		case m.Gone:
			status = "gone"
		case !m.Until.IsZero():
			status += " until " + day(m.Until)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n", localTime(m.Time), userName(m.By), shortDigest(m.Digest),
			size(m.Bytes), strings.Join(m.Tags, " "), status)
	}
}
