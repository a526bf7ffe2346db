package storage

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// newWhy returns the `pier storage why` command.
func newWhy() *cobra.Command {
	s := &cli.Session{}

	cmd := &cobra.Command{
		Use:     "why IMAGE",
		Short:   "Show why garbage collection keeps a layer or an image",
		Long:    "IMAGE is REPOSITORY:TAG, or the digest of an image or a layer.",
		Example: "  pier storage why team/app:1.2\n  pier storage why sha256:9f2c41d07be3",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			_, err := cli.CallAndPrint(s, client.Why, whyRequest(args[0]), printReasons)
			return err
		},
	}
	s.AddFlags(cmd)

	return cmd
}

// whyRequest builds the request for an argument that names either a tag or a digest.
func whyRequest(arg string) client.WhyRequest {
	img := cli.ParseImage(arg)
	if img.Digest != "" {
		return client.WhyRequest{Digest: img.Digest}
	}

	// A bare digest such as sha256:9f2c has the same syntax as a repository with a tag.
	isBareDigest := img.Tag == "" || img.Repo == "sha256" || img.Repo == "sha512"
	if isBareDigest {
		return client.WhyRequest{Digest: arg}
	}

	return client.WhyRequest{Repository: img.Repo, Tag: img.Tag}
}

func printReasons(w io.Writer, reasons []client.Reason) {
	if len(reasons) == 0 {
		fmt.Fprintln(w, "no repository has it")
	}

	for _, r := range reasons {
		fmt.Fprintf(w, "%s\t", r.Repository)
		for _, d := range r.Path {
			fmt.Fprintf(w, "part of %s, ", cli.ShortDigest(d))
		}

		switch {
		case len(r.InUse) > 0 && len(r.Tags) > 0:
			fmt.Fprintf(w, "tagged %s; kept: %s\n", strings.Join(r.Tags, ", "), cli.InUseIn(r.InUse))
		case len(r.InUse) > 0:
			fmt.Fprintf(w, "without a tag; kept: %s\n", cli.InUseIn(r.InUse))
		case len(r.Tags) > 0:
			fmt.Fprintf(w, "tagged %s\n", strings.Join(r.Tags, ", "))
		case r.Pinned:
			fmt.Fprintln(w, "without a tag; pinned by an import, and kept until it is deleted")
		case r.Until.IsZero():
			fmt.Fprintln(w, "without a tag")
		default:
			fmt.Fprintf(w, "without a tag; will be removed on %s\n", cli.FormatDay(r.Until))
		}
	}
}
