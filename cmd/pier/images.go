package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/internal/pattern"
	"pier/internal/units"
)

// image is an argument that names a repository, a tag or an image by its digest.
type image struct{ repo, tag, digest string }

func parseImage(text string) image {
	if repo, digest, ok := strings.Cut(text, "@"); ok {
		i := parseImage(repo) // Kubernetes and Docker print NAME:TAG@DIGEST
		i.digest = digest
		return i
	}
	if i := strings.LastIndexByte(text, ':'); i > strings.LastIndexByte(text, '/') {
		return image{repo: text[:i], tag: text[i+1:]}
	}
	return image{repo: text}
}

// parseTag parses an argument that must name a tag.
func parseTag(text string) (image, error) {
	i := parseImage(text)
	if i.tag == "" {
		return i, usageError("%q: want REPOSITORY:TAG, such as team/app:1.2", text)
	}
	return i, nil
}

func (i image) String() string {
	switch {
	case i.tag != "":
		return i.repo + ":" + i.tag
	case i.digest != "":
		return i.repo + "@" + shortDigest(i.digest)
	}
	return i.repo
}

// shortDigest shortens a digest for people.
func shortDigest(digest string) string {
	if algorithm, hex, ok := strings.Cut(digest, ":"); ok && len(hex) > 12 {
		return algorithm + ":" + hex[:12]
	}
	return digest
}

// hasDigest reports whether a digest begins with short, which may lack the algorithm.
func hasDigest(digest, short string) bool {
	_, hex, _ := strings.Cut(digest, ":")
	return strings.HasPrefix(digest, short) || strings.HasPrefix(hex, short)
}

func ago(t time.Time) string {
	if t.IsZero() {
		return "never"
	}
	return humanize.Time(t)
}

// userName returns the name to show for the author of a change. A caller without a login has an empty name.
func userName(by string) string { return cmp.Or(by, "anonymous") }

func day(t time.Time) string { return t.Local().Format("2006-01-02") }

// listMatching returns the items whose repository matches a pattern. list asks the node, which does the filtering.
//
// A node of version 0.1.0 understands no wildcard but a final **, and returns an empty list for other patterns. So that
// the result is also right during an upgrade, an empty list is confirmed with a pattern that every version understands.
func listMatching[T any](text string, list func(string) ([]T, error), repository func(T) string) ([]T, error) {
	selected, err := pattern.Parse(cmp.Or(text, pattern.All))
	if err != nil {
		return nil, usageError("%v", err)
	}

	items, err := list(text)
	if err != nil || len(items) > 0 {
		return items, err
	}

	wider := selected.Prefix() + pattern.All
	if selected.IsLiteral() || string(selected) == wider {
		return items, nil
	}

	items, err = list(wider)
	if err != nil {
		return nil, err
	}

	return slices.DeleteFunc(items, func(item T) bool { return !selected.Match(repository(item)) }), nil
}

// repositories returns the repositories that match a pattern, or all repositories if the pattern is empty.
func (o *controlOptions) repositories(cmd *cobra.Command, text string, reclaimable bool) ([]client.Repository, error) {
	list := func(text string) ([]client.Repository, error) {
		var all []client.Repository
		request := client.ListRequest{Pattern: text, Reclaimable: reclaimable}

		for {
			page, err := do(cmd, o, client.ListRepositories, request)
			if err != nil {
				return nil, err
			}

			all = append(all, page.Repositories...)
			if page.Next == "" {
				return all, nil
			}
			request.After = page.Next
		}
	}

	return listMatching(text, list, func(r client.Repository) string { return r.Name })
}

// tags returns at most limit tags of a repository, the most recently pushed first, and reports whether there are more.
func (o *controlOptions) tags(
	cmd *cobra.Command, in client.ListRequest, limit int,
) (out []client.Tag, more bool, err error) {
	for {
		page, err := do(cmd, o, client.ListTags, in)
		if err != nil {
			return nil, false, err
		}
		out = append(out, page.Tags...)
		if in.After = page.Next; in.After == "" || len(out) > limit {
			return out[:min(limit, len(out))], len(out) > limit, nil
		}
	}
}

// undo returns the shortest time for which the repositories can restore deleted images, such as 14d.
func (o *controlOptions) undo(cmd *cobra.Command, repos ...string) (shortest string, err error) {
	var least time.Duration
	for _, repo := range slices.Compact(repos) {
		policies, err := do(cmd, o, client.ExplainPolicy, client.ListRequest{Repository: repo})
		if err != nil {
			return "", err
		}
		undo := defaultUndo
		if i := slices.IndexFunc(policies, func(p client.Policy) bool { return p.Undo != "" }); i >= 0 {
			undo = policies[i].Undo
		}
		d, err := units.ParsePositiveDuration(undo)
		if err != nil {
			return "", err
		}
		if shortest == "" || d < least {
			shortest, least = undo, d
		}
	}
	return shortest, nil
}

const defaultUndo = "14d"

// confirmFlags let a command ask before it changes something.
type confirmFlags struct{ yes bool }

func (c *confirmFlags) add(cmd *cobra.Command) {
	cmd.Flags().BoolVarP(&c.yes, "yes", "y", false, "don't ask")
}

// ask asks the user to confirm, unless --yes is set. Without a terminal, --yes is required.
func (c *confirmFlags) ask(cmd *cobra.Command, question string) error {
	if c.yes {
		return nil
	}
	in, ok := terminal(cmd)
	if !ok {
		return usageError("%s Add --yes to confirm", question)
	}
	answer, err := ask(cmd, in, question+" [y/N] ")
	if err == nil && !strings.HasPrefix(strings.ToLower(answer), "y") {
		err = errors.New("nothing was changed")
	}
	return err
}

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
			undo, err := o.undo(cmd, repos...)
			if err != nil {
				return err
			}
			what := english.Plural(found.count, "image", "")
			if !slices.ContainsFunc(all, func(r client.DeleteRequest) bool { return r.Digest != "" }) {
				what += " of up to " + size(found.bytes()) // only tags are listed with sizes
			}
			if dry {
				return o.show(cmd, all, "%s\n%s would be deleted, and can be restored for %s", strings.Join(found.names, "\n"),
					what, undo)
			}
			if err := confirm.ask(cmd, fmt.Sprintf("Delete %s? This can be undone for %s.", what, undo)); err != nil {
				return err
			}
			for _, in := range all {
				if _, err := do(cmd, o, client.DeleteImages, in); err != nil {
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

func (d *deletion) bytes() (sum int64) {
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
		if i.digest, err = do(d.cmd, d.o, client.CompleteDigest, in); err != nil {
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
