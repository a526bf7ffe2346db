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
