package image

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// errUntaggedWithheld says why a node that lists a repository's tags doesn't list its untagged images.
var errUntaggedWithheld = errors.New("untagged images are not listed; you need the push permission to see them")

// listUntagged prints only the untagged images. It fails if the node doesn't list them, because a script would take an
// empty list for a complete one.
func listUntagged(s *cli.Session, repo string, limit int) error {
	images, more, err := fetchUntagged(s, repo, limit)
	if err != nil {
		return err
	}

	if more {
		defer s.WarnOfLimit("further untagged images", limit)
	}

	return s.Print(images, func(w io.Writer) { printUntagged(w, repo, images) })
}

// printWithUntagged prints the table of tags, followed by that of the untagged images. If the node doesn't list those
// images, it warns instead.
func printWithUntagged(s *cli.Session, repo string, tags []client.Tag, limit int) error {
	images, more, err := fetchUntagged(s, repo, limit)
	switch {
	case errors.Is(err, errUntaggedWithheld):
		defer s.Warn(err.Error())
	case err != nil:
		return err
	case more:
		defer s.WarnOfLimit("further untagged images", limit)
	}

	return s.Print(tags, func(w io.Writer) {
		printTags(w, repo, tags)
		if len(images) > 0 {
			fmt.Fprintln(w)
			printUntagged(w, repo, images)
		}
	})
}

// fetchUntagged returns up to limit untagged images, and reports whether there are more.
func fetchUntagged(s *cli.Session, repo string, limit int) (images []client.UntaggedImage, more bool, err error) {
	for page, err := range s.Pages(client.ListUntagged, client.UntaggedRequest{Repository: repo}, nextUntagged) {
		switch {
		case err != nil:
			return nil, false, err
		case page.Withheld:
			return nil, false, errUntaggedWithheld
		}

		images = append(images, page.Images...)
		if len(images) > limit {
			return images[:limit], true, nil
		}
	}

	return images, false, nil
}

func nextUntagged(request *client.UntaggedRequest, page client.UntaggedPage) bool {
	request.After = page.Next
	return page.Next != ""
}

func printUntagged(w io.Writer, repo string, images []client.UntaggedImage) {
	cli.Header(w, "UNTAGGED\tFORMER TAG\tSINCE\tSIZE\tPLATFORMS\tPUSHED\tBY\tPULLED\tSTATUS",
		"PUSHED", "BY", "PLATFORMS", "PULLED", "SIZE", "SINCE")

	for _, image := range images {
		since := "-"
		if !image.Since.IsZero() {
			since = cli.Ago(image.Since)
		}

		cli.NamedRow(w, repo+"@"+image.Digest, cli.ShortDigest(image.Digest), cmp.Or(image.FormerTag, "-"), since,
			cli.FormatSize(image.Bytes), strings.Join(image.Platforms, " "), cli.Ago(image.Pushed), cli.UserName(image.By),
			cli.Ago(image.Pulled), strings.Join(describeStatus(image.Reasons), "; "))
	}
}

// describeStatus says what keeps an image without a tag, or when it will be removed.
func describeStatus(reasons []client.Reason) []string {
	var status []string
	for _, reason := range reasons {
		outlook := cli.DescribeOutlook(reason)
		if outlook == "" || len(reason.Path) > 0 {
			outlook = cli.DescribeReason(reason)
		}
		status = append(status, outlook)
	}
	return status
}
