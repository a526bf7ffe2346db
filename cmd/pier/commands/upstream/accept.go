package upstream

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newAccept(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "accept IMAGE",
		Short: "Apply a pending tag update now, without waiting for --delay",
		Long: "IMAGE is REPOSITORY:TAG. With REPOSITORY:TAG@DIGEST, the tag is updated only if the pending image\n" +
			"has that digest. `pier upstream ls NAME` lists the pending updates.",
		Example: "  pier upstream accept docker.io/library/alpine:3",
		Args:    cobra.ExactArgs(1),
		RunE:    s.Bind(acceptUpdate),
	}
}

func acceptUpdate(s *cli.Session, args []string) error {
	img, err := cli.ParseTag(args[0])
	if err != nil {
		return err
	}

	request := client.MoveRequest{Repository: img.Repo, Tag: img.Tag, Digest: img.Digest}
	_, err = s.CallAndPrint(client.AcceptMove, request, func(w io.Writer, m client.WaitingMove) {
		fmt.Fprintf(w, "%s:%s now points at %s\n", m.Repository, m.Tag, m.Digest)
	})
	return err
}
