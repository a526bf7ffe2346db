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
	o := &controlOptions{}
	return o.group("trash", "List and restore deleted images", "  pier trash ls\n  pier trash restore team/app:1.2",
		newTrashList(o), newTrashRestore(o), newTrashEmpty(o))
}

// fetchTrash returns what was deleted in the repositories that match wanted.repo, or in all of them if that is empty. It
// stops after the page that brings the result to more than limit entries. The node is asked only for the wanted tag or
// digest, but the result may contain other entries too.
func (o *controlOptions) fetchTrash(cmd *cobra.Command, wanted image, limit int) ([]client.Deleted, error) {
	selected := pattern.Pattern(cmp.Or(wanted.repo, pattern.All))
	isUnwanted := func(d client.Deleted) bool { return !selected.Match(d.Repository) }

	request := client.ListRequest{Tag: wanted.tag, Digest: wanted.digest}

	list := func(text string) ([]client.Deleted, error) {
		all := []client.Deleted{}
		request.Pattern = text

		for page, err := range narrowedPages(cmd, o, client.ListTrash, request, nextTrash) {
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

func newTrashList(o *controlOptions) *cobra.Command {
	var limit limitFlag

	cmd := &cobra.Command{
		Use:     "ls [PATTERN]",
		Short:   "List what was deleted and can be restored",
		Example: "  pier trash ls\n  pier trash ls 'team/**' --limit 1000",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return o.listTrash(cmd, optionalArg(args), o.limit(limit))
		},
	}
	limit.add(cmd, 100, "entries")

	return cmd
}

func (o *controlOptions) listTrash(cmd *cobra.Command, repos string, limit int) error {
	list := func(text string) ([]client.Deleted, error) { return o.fetchTrash(cmd, image{repo: text}, limit) }

	trash, err := browse(repos, list, hasNoEntries)
	if err != nil {
		return err
	}

	if len(trash) > limit {
		defer o.warnOfLimit(fmt.Sprintf("the entries from %s on", deletedImage(trash[limit])), limit)
		trash = trash[:limit]
	}

	return o.print(cmd, trash, func(w io.Writer) {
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

func newTrashEmpty(o *controlOptions) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "empty [REPOSITORY]",
		Short: "Empty the trash, so that deleted images can't be restored",
		Long: "The command permanently removes the deleted tags, images and repositories from all nodes, along with\n" +
			"the layers that no other image uses. The images can then no longer be pulled by digest. With\n" +
			"REPOSITORY, only the trash of that repository is emptied.\n\n" +
			"This requires the admin permission.",
		Example: "  pier trash empty team/app",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return o.collectInSteps(cmd, client.CollectRequest{Repository: optionalArg(args), Trash: true})
		},
	}

	return o.asksAbout(o.trashEmptying, cmd)
}

// trashEmptying describes `pier trash empty`.
func (o *controlOptions) trashEmptying(cmd *cobra.Command, args []string) (effect, error) {
	repo := optionalArg(args)
	if repo != "" && !pattern.Pattern(repo).IsLiteral() {
		return effect{}, usageError("%q is a pattern; name one repository, or none for the whole registry", repo)
	}

	trash, err := o.fetchTrash(cmd, image{repo: repo}, noLimit)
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

func (o *controlOptions) trashNames(cmd *cobra.Command) (names []string) {
	trash, _ := o.fetchTrash(cmd, image{}, maxCompletedTags)
	for _, entry := range trash {
		names = append(names, deletedImage(entry).String())
	}

	return names
}
