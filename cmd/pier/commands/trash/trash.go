// Package trash implements `pier trash`, which lists and restores deleted images.
package trash

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// New returns the `pier trash` command.
func New() *cobra.Command {
	s := &cli.Session{Completions: cli.Completions{"IMAGE": trashNames}}
	return s.Group("trash", "List and restore deleted images", "  pier trash ls\n  pier trash restore team/app:1.2",
		newList(s), newRestore(s), newEmpty(s))
}

// Fetch returns what was deleted in the repositories that match wanted.repo, or in all of them if that is empty.
// It stops after the page that brings the result to more than limit entries. The node is asked only for the wanted tag
// or digest, but the result may contain other entries too.
func Fetch(s *cli.Session, wanted cli.Image, limit int) ([]client.Deleted, error) {
	all := []client.Deleted{}
	request := client.TrashRequest{Pattern: wanted.Repo, Tag: wanted.Tag, Digest: wanted.Digest}

	for page, err := range s.Pages(client.ListTrash, request, cli.NextTrash) {
		// The node can't look up every digest, such as a very short one. The caller then searches the whole list.
		if wanted.Digest != "" && client.CodeOf(err) == "DIGEST_INVALID" {
			return Fetch(s, cli.Image{Repo: wanted.Repo}, limit)
		}
		if err != nil {
			return nil, err
		}

		all = append(all, page.Deleted...)
		if len(all) > limit {
			break
		}
	}

	return all, nil
}

// deletedImage returns the name under which an entry of the trash is listed and restored.
func deletedImage(entry client.Deleted) cli.Image {
	return cli.Image{Repo: entry.Repository, Tag: entry.Tag, Digest: entry.Digest}
}

// deletedNames returns the names under which entries of the trash are listed.
func deletedNames(trash []client.Deleted) []string {
	names := make([]string, len(trash))
	for i, entry := range trash {
		names[i] = deletedImage(entry).String()
	}

	return names
}

func trashNames(s *cli.Session, _ string) []string {
	trash, _ := Fetch(s, cli.Image{}, cli.MaxCompletedTags)
	return deletedNames(trash)
}
