package image

import (
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newList(s *cli.Session) *cobra.Command {
	var limit cli.LimitFlag
	var all, onlyUntagged bool

	cmd := &cobra.Command{
		Use:   "ls REPOSITORY",
		Short: "List tags, the most recently pushed first",
		Long: "Tags of signatures and other attachments, such as sha256-….sig, are hidden unless you pass --all.\n" +
			"The ATTACHED column shows them next to the image that they belong to. The FINDINGS column\n" +
			"counts the vulnerabilities, and appears if any listed image has been scanned.\n\n" +
			"--all adds a table of the untagged images, which names each image's former tag, and says what keeps\n" +
			"the image, or when Pier will remove it. You need the push permission to see those images. With -q or\n" +
			"-o json, --all lists only tags, so use --untagged in scripts. --limit applies to each table separately.",
		Example: "  pier image ls team/app\n  pier image ls team/app --all\n  pier image ls team/app --untagged -o json",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			switch {
			case all && onlyUntagged:
				return cli.UsageError("use either --all or --untagged")
			case onlyUntagged:
				return listUntagged(s, args[0], s.Limit(limit))
			default:
				return listTags(s, args[0], all, s.Limit(limit))
			}
		},
	}
	limit.Add(cmd, 50, "tags")
	cmd.Flags().BoolVar(&all, "all", false, "also list untagged images, and the tags of signatures and other attachments")
	cmd.Flags().BoolVar(&onlyUntagged, "untagged", false, "list only the untagged images, newest first")

	return cmd
}

func listTags(s *cli.Session, repo string, all bool, limit int) error {
	tags, more, err := s.Tags(client.TagsRequest{Repository: repo, Platforms: !s.Quiet(), Fold: !all}, limit)
	if err != nil {
		return err
	}

	if more {
		defer s.WarnOfLimit("older tags", limit)
	}

	// Scripts take every entry for a tag, and may go on to delete it.
	isForScript := s.Format == "json" || s.Quiet()
	if all && !isForScript {
		return printWithUntagged(s, repo, tags, limit)
	}

	if len(tags) == 0 && !isForScript {
		defer s.Warn(repo + " has no tags to list; add --all to list its untagged images")
	}
	return s.Print(tags, func(w io.Writer) { printTags(w, repo, tags) })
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
