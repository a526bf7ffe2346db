package main

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/internal/pattern"
)

// purge is `pier rm --purge`.
func (o *controlOptions) purge(cmd *cobra.Command, args []string, confirm *confirmFlags, dry bool) error {
	var all []client.PurgeRequest
	for _, arg := range args {
		found, err := o.findToPurge(cmd, parseImage(arg))
		if err != nil {
			return err
		}
		if len(found) == 0 {
			return fmt.Errorf("no image matches %s; `pier tag ls` and `pier trash ls` list the images", arg)
		}
		for _, in := range found {
			if !slices.Contains(all, in) {
				all = append(all, in)
			}
		}
	}
	names, err := o.describeWithTags(cmd, all)
	if err != nil {
		return err
	}
	what := english.Plural(len(all), "image", "")
	if dry {
		return o.show(cmd, all, "%s\n%s would be removed for good", names, what)
	}
	if err := confirm.ask(cmd, fmt.Sprintf("%s\nRemove %s for good? This can't be undone.", names, what)); err != nil {
		return err
	}
	var sum client.Collected
	for _, in := range all {
		done, err := callAPI(cmd, o, client.Purge, in)
		if err != nil {
			return fmt.Errorf("%s: %w", image{repo: in.Repository, digest: in.Digest}, err)
		}
		sum.Removed, sum.Freed, sum.Waiting = sum.Removed+done.Removed, sum.Freed+done.Freed, done.Waiting
		sum.Shared = append(sum.Shared, done.Shared...)
	}
	sum.Shared = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(sum.Shared))), func(layer string) bool {
		if len(all) == 1 {
			return false
		}
		reasons, err := callAPI(cmd, o, client.Why, client.WhyRequest{Digest: layer})
		return err == nil && len(reasons) == 0 // it went with a later image
	})
	return o.print(cmd, sum, func(w io.Writer) {
		fmt.Fprintf(w, "removed %s for good; ", what)
		printGCResult(w, sum)
		if len(sum.Shared) > 0 {
			fmt.Fprintf(w, "These layers stay, since other images have them too (`pier why DIGEST` names them):\n  %s\n",
				strings.Join(sum.Shared, "\n  "))
		}
		fmt.Fprintln(w, "Other repositories, earlier backups and pulled copies are unchanged. Revoke any leaked secret.")
	})
}

// findToPurge returns the images that an argument names. It looks in the trash only if no existing tag matches.
func (o *controlOptions) findToPurge(cmd *cobra.Command, i image) (out []client.PurgeRequest, err error) {
	found, err := (&deletion{o: o, cmd: cmd, images: make(map[string]int64)}).find(i)
	for _, in := range found {
		if in.Digest != "" {
			out = append(out, client.PurgeRequest{Repository: in.Repository, Digest: in.Digest})
		}
		for _, t := range in.Tags {
			out = append(out, client.PurgeRequest{Repository: in.Repository, Digest: t.Digest})
		}
	}
	if err != nil || len(out) > 0 {
		return out, err
	}
	deleted, err := o.trash(cmd, i.repo)
	for _, d := range deleted {
		if d.Digest == "" {
			continue
		}
		if pattern.MatchTag(d.Tag, i.tag) && hasDigest(d.Digest, i.digest) {
			out = append(out, client.PurgeRequest{Repository: d.Repository, Digest: d.Digest})
		}
	}
	return out, err
}

// describeWithTags lists images with the tags that go with them, one image on a line.
func (o *controlOptions) describeWithTags(cmd *cobra.Command, all []client.PurgeRequest) (string, error) {
	var lines []string
	for _, in := range all {
		reasons, err := callAPI(cmd, o, client.Why, client.WhyRequest{Digest: in.Digest})
		if err != nil {
			return "", err
		}
		line := image{repo: in.Repository, digest: in.Digest}.String()
		for _, r := range reasons {
			if r.Repository == in.Repository && len(r.Path) == 0 && len(r.Tags) > 0 {
				line += ", tagged " + strings.Join(r.Tags, ", ")
			}
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "\n"), nil
}
