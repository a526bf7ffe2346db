package image

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// tagExistsMessage is how a node's refusal begins if a tag is in use. The refusal has no error code of its own.
const tagExistsMessage = "the tag points at another image"

func newTag(s *cli.Session) *cobra.Command {
	var replace bool
	var waiting scanWait

	cmd := &cobra.Command{
		Use:   "tag IMAGE TAG…",
		Short: "Add tags to an image, without pulling or pushing it",
		Long: "IMAGE is REPOSITORY:TAG or REPOSITORY@DIGEST. The new tags are in the same repository, and either all\n" +
			"of them are set or none. The command needs the push permission, and policies apply as they do to a push.\n\n" +
			"To promote an image to another repository, use a registry client, as in `crane copy SOURCE TARGET`.",
		Example: "  pier image tag team/app:1.2 stable\n  pier image tag team/app:1.3 stable latest --replace",
		Args:    cobra.MinimumNArgs(2),
		RunE: func(_ *cobra.Command, args []string) error {
			return addTags(s, cli.ParseImage(args[0]), args[1:], replace, waiting)
		},
	}
	cmd.Flags().BoolVar(&replace, "replace", false, "also move tags that point at another image")
	waiting.addFlags(cmd)

	return cmd
}

func addTags(s *cli.Session, source cli.Image, args []string, replace bool, waiting scanWait) error {
	var tags []string
	for _, arg := range args {
		// Like `docker tag`, the command accepts the full name of the new tag.
		name, err := s.WithoutHost(arg)
		if err != nil {
			return err
		}

		tag := strings.TrimPrefix(name, source.Repo+":")
		if tag == "" || strings.ContainsAny(tag, "/:@") {
			return cli.UsageError("%q: want a tag in %s, such as stable; to copy an image to another repository, push it there",
				arg, source.Repo)
		}
		tags = append(tags, tag)
	}

	described, err := describeImage(s, source, "")
	if err != nil {
		return err
	}

	request := client.SetTagsRequest{Repository: source.Repo, Digest: described.Digest, Tags: tags, Replace: replace}
	outcome := fmt.Sprintf("tagged %s@%s as %s", source.Repo, cli.ShortDigest(described.Digest), strings.Join(tags, ", "))
	err = waiting.setTags(s, request, outcome)

	if refusal, ok := errors.AsType[*client.Error](err); ok && strings.HasPrefix(refusal.Message, tagExistsMessage) {
		refusal.Message = strings.Join(tags, " or ") + " points at another image; add --replace to move the tag"
	}
	return err
}
