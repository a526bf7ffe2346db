package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/internal/pattern"
)

func newTrash() *cobra.Command {
	s := &controlOptions{completions: Completions{"IMAGE": trashNames}}
	return s.group("trash", "List and restore deleted images", "  pier trash ls\n  pier trash restore team/app:1.2",
		newTrashList(s), newTrashRestore(s), newTrashEmpty(s))
}

// fetchTrash returns what was deleted in the repositories that match wanted.repo, or in all of them if that is empty. It
// stops after the page that brings the result to more than limit entries. The node is asked only for the wanted tag or
// digest, but the result may contain other entries too.
func fetchTrash(s *controlOptions, wanted image, limit int) ([]client.Deleted, error) {
	selected := pattern.Pattern(cmp.Or(wanted.repo, pattern.All))
	isUnwanted := func(d client.Deleted) bool { return !selected.Match(d.Repository) }

	request := client.ListRequest{Tag: wanted.tag, Digest: wanted.digest}

	list := func(text string) ([]client.Deleted, error) {
		all := []client.Deleted{}
		request.Pattern = text

		for page, err := range narrowedPages(s, client.ListTrash, request, nextTrash) {
			if err != nil {
				return nil, err
			}

			// listMatching may have broadened the pattern, and what that adds must not count toward the limit.
			all = append(all, slices.DeleteFunc(page.Deleted, isUnwanted)...)
			if len(all) > limit {
				break
			}
		}

		return all, nil
	}

	return listMatching(wanted.repo, list, func(d client.Deleted) string { return d.Repository })
}

func newTrashList(s *controlOptions) *cobra.Command {
	var limit limitFlag

	cmd := &cobra.Command{
		Use:     "ls [PATTERN]",
		Short:   "List what was deleted and can be restored",
		Example: "  pier trash ls\n  pier trash ls 'team/**' --limit 1000",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return listTrash(s, optionalArg(args), s.limit(limit))
		},
	}
	limit.add(cmd, 100, "entries")

	return cmd
}

func listTrash(s *controlOptions, repos string, limit int) error {
	list := func(text string) ([]client.Deleted, error) { return fetchTrash(s, image{repo: text}, limit) }

	trash, err := browse(repos, list, hasNoEntries)
	if err != nil {
		return err
	}

	if len(trash) > limit {
		defer s.warnOfLimit(fmt.Sprintf("the entries from %s on", deletedImage(trash[limit])), limit)
		trash = trash[:limit]
	}

	return s.print(trash, func(w io.Writer) {
		fmt.Fprintln(w, "IMAGE\tDELETED\tBY\tSIZE\tUNTIL")
		for _, entry := range trash {
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n",
				deletedImage(entry), ago(entry.Time), userName(entry.By), size(entry.Bytes), day(entry.Until))
		}
	})
}

// deletedImage returns the name under which an entry of the trash is listed and restored.
func deletedImage(entry client.Deleted) image {
	return image{repo: entry.Repository, tag: entry.Tag, digest: entry.Digest}
}

func newTrashEmpty(s *controlOptions) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "empty [REPOSITORY]",
		Short: "Empty the trash, so that deleted images can't be restored",
		Long: "The command permanently removes the deleted tags, images and repositories from all nodes, along with\n" +
			"the layers that no other image uses. The images can then no longer be pulled by digest. With\n" +
			"REPOSITORY, only the trash of that repository is emptied.\n\n" +
			"This requires the admin permission.",
		Example: "  pier trash empty team/app",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return collectInSteps(s, client.CollectRequest{Repository: optionalArg(args), Trash: true})
		},
	}

	return s.asksAbout(trashEmptying, cmd)
}

// trashEmptying describes `pier trash empty`.
func trashEmptying(s *controlOptions, args []string) (effect, error) {
	repo := optionalArg(args)
	if repo != "" && !pattern.Pattern(repo).IsLiteral() {
		return effect{}, usageError("%q is a pattern; name one repository, or none for the whole registry", repo)
	}

	trash, err := fetchTrash(s, image{repo: repo}, noLimit)
	if err != nil {
		return effect{}, err
	}
	if len(trash) == 0 {
		return effect{summary: "the trash is empty"}, nil
	}

	return effect{
		details:  deletedNames(trash),
		summary:  counted(len(trash), "item") + " in the trash could no longer be restored or pulled by digest",
		question: askToContinue,
	}, nil
}

// deletedNames returns the names under which entries of the trash are listed.
func deletedNames(trash []client.Deleted) []string {
	names := make([]string, len(trash))
	for i, entry := range trash {
		names[i] = deletedImage(entry).String()
	}

	return names
}

func trashNames(s *controlOptions, _ string) (names []string) {
	trash, _ := fetchTrash(s, image{}, maxCompletedTags)
	for _, entry := range trash {
		names = append(names, deletedImage(entry).String())
	}

	return names
}
