package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
)

func newVerify() *cobra.Command {
	s := &controlOptions{}

	cmd := &cobra.Command{
		Use:   "verify IMAGE",
		Short: "Show which signers have signed an image",
		Long: "IMAGE is REPOSITORY:TAG or REPOSITORY@DIGEST.\n\n" +
			"The exit code is 1 if no known signer has signed the image, or if a signature that a policy requires\n" +
			"is missing.",
		Example: "  pier verify prod/api:1.4",
		Args:    cobra.ExactArgs(1),
		RunE:    s.runs(verifyImage),
	}
	s.addFlags(cmd)

	return cmd
}

func verifyImage(s *controlOptions, args []string) error {
	img := parseImage(args[0])
	if img.tag == "" && img.digest == "" {
		return usageError("%s: name a tag or a digest, such as %s:1.2", img, img)
	}

	request := client.ImageRequest{Repository: img.repo, Tag: img.tag, Digest: img.digest}
	result, err := callAndPrint(s, client.Verify, request, func(w io.Writer, v client.Verification) {
		fmt.Fprintf(w, "%s (%s) %s\n", img, shortDigest(v.Digest), signedBy(v))
		if len(v.Missing) > 0 {
			fmt.Fprintf(w, "the policy of %s demands a signature of %s\n", v.Policy, strings.Join(v.Missing, " and "))
		}
	})

	isVerified := len(result.Signers) > 0 && len(result.Missing) == 0
	return exitUnless(isVerified, exitFailure, err)
}
