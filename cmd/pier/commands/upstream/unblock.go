package upstream

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newUnblock(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "unblock IMAGE",
		Short: "Let a purged image be fetched from its upstream again",
		Long: "IMAGE is REPOSITORY@DIGEST. Purging a mirrored image with `pier image rm --purge` also blocks it, " +
			"so that the\n" +
			"next pull doesn't bring it back. `pier upstream ls NAME` lists the blocked images.",
		Example: "  pier upstream unblock docker.io/library/alpine@sha256:243c259af2c3",
		Args:    cobra.ExactArgs(1),
		RunE:    s.Bind(unblockImage),
	}
}

func unblockImage(s *cli.Session, args []string) error {
	img := cli.ParseImage(args[0])
	if img.Digest == "" {
		return cli.UsageError("%q: want REPOSITORY@DIGEST; `pier upstream ls NAME` lists the blocked images", args[0])
	}

	request := client.BlockedImage{Repository: img.Repo, Digest: img.Digest}
	_, err := s.CallAndPrint(client.UnblockImage, request, func(w io.Writer, b client.BlockedImage) {
		fmt.Fprintf(w, "%s can be pulled from its upstream again\n", cli.Image{Repo: b.Repository, Digest: b.Digest})
	})
	return err
}
