package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
)

func newTrash() *cobra.Command {
	o := &controlOptions{}
	return o.group("trash", "Restore deleted images", "  pier trash ls\n  pier trash restore team/app:1.2",
		newTrashList(o), newTrashRestore(o), newTrashEmpty(o))
}

// trash returns what was deleted in the repositories that match a pattern, or in all of them if the pattern is empty.
func (o *controlOptions) trash(cmd *cobra.Command, text string) ([]client.Deleted, error) {
	list := func(text string) ([]client.Deleted, error) {
		all := []client.Deleted{}
		request := client.ListRequest{Pattern: text}

		for page, err := range pages(cmd, o, client.ListTrash, request, nextTrash) {
			if err != nil {
				return nil, err
			}
			all = append(all, page.Deleted...)
		}

		return all, nil
	}

	return listMatching(text, list, func(d client.Deleted) string { return d.Repository })
}

func newTrashList(o *controlOptions) *cobra.Command {
	return &cobra.Command{
		Use: "ls [PATTERN]", Short: "List what was deleted and can be restored", Args: cobra.MaximumNArgs(1),
		Example: "  pier trash ls\n  pier trash ls 'team/**'",
		RunE: func(cmd *cobra.Command, args []string) error {
			list, err := o.trash(cmd, strings.Join(args, ""))
			if err != nil {
				return err
			}
			return o.print(cmd, list, func(w io.Writer) {
				fmt.Fprintln(w, "IMAGE\tDELETED\tBY\tSIZE\tUNTIL")
				for _, d := range list {
					fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", image{d.Repository, d.Tag, d.Digest}, ago(d.Time), userName(d.By),
						size(d.Bytes), day(d.Until))
				}
			})
		},
	}
}

func newTrashRestore(o *controlOptions) *cobra.Command {
	as := ""
	cmd := &cobra.Command{
		Use: "restore IMAGE", Short: "Restore a deleted tag, image or repository", Args: cobra.ExactArgs(1),
		Long: "IMAGE is a name from the first column of `pier trash ls`. If that name is in use again, use --as to\n" +
			"choose another name for the tag or the repository.",
		Example: "  pier trash restore team/app:1.2\n  pier trash restore team/old --as team/older",
		RunE: func(cmd *cobra.Command, args []string) error {
			i := parseImage(args[0])
			list, err := o.trash(cmd, i.repo)
			if err != nil {
				return err
			}
			for _, d := range list {
				if d.Tag == i.tag &&
					(i.tag != "" || hasDigest(d.Digest, i.digest) && (d.Digest == "") == (i.digest == "")) {
					return o.restore(cmd, d, as)
				}
			}
			for _, d := range list { // the trash lists an image with tags under each tag
				if i.tag == "" && i.digest != "" && hasDigest(d.Digest, i.digest) {
					return o.restore(cmd, d, as)
				}
			}
			return fmt.Errorf("%s is not in the trash; `pier trash ls` shows its content", i)
		},
	}
	cmd.Flags().StringVar(&as, "as", "", "restore under this tag or repository name")
	return cmd
}

func (o *controlOptions) restore(cmd *cobra.Command, d client.Deleted, as string) error {
	if d.Digest == "" {
		in := client.RepositoryRequest{Repository: d.Repository, To: as}
		if as == "" {
			as = d.Repository
		}
		_, err := callAndPrint(cmd, o, client.RestoreRepository, in, printRenamed(as+" is back"))
		return err
	}
	in := client.SetTagsRequest{Repository: d.Repository, Digest: d.Digest, Pushed: d.Pushed}
	if as != "" {
		d.Tag = as
	}
	if d.Tag != "" {
		in.Tags = []string{d.Tag}
	}
	_, err := callAndPrint(cmd, o, client.SetTags, in, printLine(image{d.Repository, d.Tag, d.Digest}.String()+" is back"))
	if err == nil && d.Tag != "" {
		o.warnOfRetention(cmd, d.Repository)
	}
	return err
}

func newTrashEmpty(o *controlOptions) *cobra.Command {
	confirm := confirmFlags{}
	cmd := &cobra.Command{
		Use: "empty [REPOSITORY]", Short: "Empty the trash, so that deleted images can't be restored",
		Long: "This removes the deleted tags, images and repositories of that name from all nodes, with the layers\n" +
			"that no other image has. They can't be pulled by digest any more. It needs the right admin.",
		Args: cobra.MaximumNArgs(1), Example: "  pier trash empty team/app",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := confirm.ask(cmd, "Deleted images can't be restored or pulled by digest after this. Go on?"); err != nil {
				return err
			}
			_, err := callAndPrint(cmd, o, client.Collect,
				client.CollectRequest{Repository: strings.Join(args, ""), Trash: true}, printGCResult)
			return err
		},
	}
	confirm.add(cmd)
	return cmd
}
