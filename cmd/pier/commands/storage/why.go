package storage

import (
	"fmt"
	"io"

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
			_, err := s.CallAndPrint(client.Why, whyRequest(args[0]), printReasons)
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
		fmt.Fprintf(w, "%s\t%s\n", r.Repository, cli.DescribeReason(r))
	}
}
