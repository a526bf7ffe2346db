package image

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// newVerify returns the `pier image verify` command.
func newVerify() *cobra.Command {
	s := &cli.Session{}

	cmd := &cobra.Command{
		Use:   "verify IMAGE",
		Short: "Show which signers have signed an image",
		Long: "IMAGE is REPOSITORY:TAG or REPOSITORY@DIGEST.\n\n" +
			"The exit code is 3 if no known signer has signed the image, or if a signature that a policy requires\n" +
			"is missing.",
		Example: "  pier image verify prod/api:1.4",
		Args:    cobra.ExactArgs(1),
		RunE:    s.Bind(verifyImage),
	}
	s.AddFlags(cmd)

	return cmd
}

func verifyImage(s *cli.Session, args []string) error {
	img := cli.ParseImage(args[0])
	if img.Tag == "" && img.Digest == "" {
		return cli.UsageError("%s: name a tag or a digest, such as %s:1.2", img, img)
	}

	request := client.ImageRequest{Repository: img.Repo, Tag: img.Tag, Digest: img.Digest}
	result, err := s.CallAndPrint(client.Verify, request, func(w io.Writer, v client.Verification) {
		fmt.Fprintf(w, "%s (%s) %s\n", img, cli.ShortDigest(v.Digest), cli.SignedBy(v))
		if len(v.Missing) > 0 {
			fmt.Fprintf(w, "the policy of %s demands a signature of %s\n", v.Policy, strings.Join(v.Missing, " and "))
		}
	})

	isVerified := len(result.Signers) > 0 && len(result.Missing) == 0
	return cli.ExitUnless(isVerified, cli.ExitNo, err)
}
