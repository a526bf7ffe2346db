package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/internal/pattern"
)

func newRm() *cobra.Command {
	o, confirm, dry, purge := &controlOptions{}, confirmFlags{}, false, false
	cmd := &cobra.Command{
		Use: "rm IMAGE...", Short: "Delete images", Args: cobra.MinimumNArgs(1),
		Long: "IMAGE is REPOSITORY:TAG or REPOSITORY@DIGEST. In the repository and in the tag, * matches any\n" +
			"characters. Deleting a tag keeps the other tags of the image. Deleting a digest deletes all of its\n" +
			"tags.\n\n" +
			"You can restore deleted images with `pier trash restore` for 14 days, or for the time that a policy\n" +
			"sets with --undo. Then their space is freed.\n\n" +
			"Use --purge after a secret has leaked. It removes the image with all its tags from all nodes at once,\n" +
			"also if it is in the trash. That can't be undone, and needs the right admin.",
		Example: "  pier rm team/app:1.2\n  pier rm 'ci/*:pr-*' --dry-run\n  pier rm --purge team/app:1.3",
		RunE: func(cmd *cobra.Command, args []string) error {
			if purge {
				return o.purge(cmd, args, &confirm, dry)
			}
			var all []client.DeleteRequest
			var repos []string
			found := &deletion{o: o, cmd: cmd, images: make(map[string]int64)}
			for _, arg := range args {
				requests, err := found.find(parseImage(arg))
				if err != nil {
					return err
				}
				all = append(all, requests...)
				for _, r := range requests {
					repos = append(repos, r.Repository)
				}
			}
			if found.count == 0 {
				return fmt.Errorf("no image matches %s; `pier tag ls` lists the images of a repository", strings.Join(args, " "))
			}
			undo, err := o.undoPeriod(cmd, repos...)
			if err != nil {
				return err
			}
			what := english.Plural(found.count, "image", "")
			if !slices.ContainsFunc(all, func(r client.DeleteRequest) bool { return r.Digest != "" }) {
				what += " of up to " + size(found.totalBytes()) // only tags are listed with sizes
			}
			if dry {
				return o.show(cmd, all, "%s\n%s would be deleted, and can be restored for %s", strings.Join(found.names, "\n"),
					what, undo)
			}
			if err := confirm.ask(cmd, fmt.Sprintf("Delete %s? This can be undone for %s.", what, undo)); err != nil {
				return err
			}
			for _, in := range all {
				if _, err := callAPI(cmd, o, client.DeleteImages, in); err != nil {
					return fmt.Errorf("%s: %w", in.Repository, err)
				}
			}
			return o.show(cmd, all, "deleted %s; undo with `pier trash restore` within %s", what, undo)
		},
	}
	o.addFlags(cmd)
	confirm.add(cmd)
	cmd.Flags().BoolVar(&dry, "dry-run", false, "only list what would be deleted")
	cmd.Flags().BoolVar(&purge, "purge", false, "remove the images and their files at once, for good")
	return cmd
}

// deletion collects what `pier rm` deletes.
type deletion struct {
	o      *controlOptions
	cmd    *cobra.Command
	count  int
	names  []string
	images map[string]int64 // bytes by digest
}

func (d *deletion) totalBytes() (sum int64) {
	for _, n := range d.images {
		sum += n
	}
	return sum
}

// deleteBatch is how many tags one request deletes. Their names must fit into a line of the audit log.
const deleteBatch = 200

func (d *deletion) find(i image) ([]client.DeleteRequest, error) {
	if i.digest != "" && i.tag == "" {
		var err error
		in := client.DigestRequest{Repository: i.repo, Digest: i.digest}
		if i.digest, err = callAPI(d.cmd, d.o, client.CompleteDigest, in); err != nil {
			return nil, fmt.Errorf("%s@%s: %w", in.Repository, in.Digest, err)
		}
		d.count++
		d.warnIfInUse(i, d.usesOf(i))
		d.names = append(d.names, i.String())
		return []client.DeleteRequest{{Repository: i.repo, Digest: i.digest}}, nil
	}
	if i.tag == "" {
		return nil, usageError("%s: name a tag or a digest, such as %s:1.2; `pier repo rm` deletes a repository", i, i)
	}
	repos, err := d.o.repositories(d.cmd, i.repo, false)
	if err != nil {
		return nil, err
	}
	var out []client.DeleteRequest
	for _, r := range repos {
		tags, _, err := d.o.tags(d.cmd, client.ListRequest{Repository: r.Name, InUse: true}, int(r.Tags)+deleteBatch)
		if err != nil {
			return nil, err
		}
		var matching []client.TagAt
		for _, t := range tags {
			if !pattern.MatchTag(t.Name, i.tag) || !hasDigest(t.Digest, i.digest) {
				continue
			}
			matching = append(matching, client.TagAt{Tag: t.Name, Digest: t.Digest})
			d.images[t.Digest] = t.Bytes
			d.warnIfInUse(image{repo: r.Name, tag: t.Name}, t.InUse)
			d.names = append(d.names, r.Name+":"+t.Name)
		}
		d.count += len(matching)
		for batch := range slices.Chunk(matching, deleteBatch) {
			out = append(out, client.DeleteRequest{Repository: r.Name, Tags: batch})
		}
	}
	return out, nil
}

// warnIfInUse warns of an image that is about to be deleted.
func (d *deletion) warnIfInUse(i image, lists []client.InUse) {
	if len(lists) > 0 {
		d.o.warn(fmt.Sprintf("%s is %s", i, inUseIn(lists)))
	}
}

// usesOf returns the lists that have an image with a digest. It returns none if the caller can't ask.
func (d *deletion) usesOf(i image) []client.InUse {
	reasons, _ := callAPI(d.cmd, d.o, client.Why, client.WhyRequest{Repository: i.repo, Digest: i.digest})
	for _, r := range reasons {
		if len(r.InUse) > 0 {
			return r.InUse
		}
	}
	return nil
}
