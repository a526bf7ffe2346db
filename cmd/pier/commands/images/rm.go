package images

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/pattern"
)

// NewRm returns the `pier rm` command.
func NewRm() *cobra.Command {
	s := &cli.Session{}
	var purge bool

	cmd := &cobra.Command{
		Use:   "rm IMAGE...",
		Short: "Delete tags or images",
		Long: "IMAGE is REPOSITORY:TAG or REPOSITORY@DIGEST. In the first form, both parts can be patterns with *.\n" +
			"Deleting a tag leaves the image's other tags in place. Deleting by digest deletes the image with all\n" +
			"its tags.\n\n" +
			"You can restore deleted images with `pier trash restore` for 14 days, or for the period that a\n" +
			"policy sets with --undo. After that, garbage collection frees their space.\n\n" +
			"Use --purge if an image contains a leaked secret. It immediately removes the image and all its tags\n" +
			"from all nodes, even if the image is in the trash. A purge can't be undone, and requires the admin\n" +
			"permission.",
		Example: "  pier rm team/app:1.2\n  pier rm 'ci/*:pr-*' --dry-run\n  pier rm --purge team/app:1.3",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			if purge {
				return purgeImages(s, args)
			}
			return deleteImages(s, args)
		},
	}

	s.AddFlags(cmd)
	s.AsksFirst(cmd)
	cmd.Flags().BoolVar(&purge, "purge", false, "remove the images and their layers immediately and permanently")

	return cmd
}

// deleteImages moves the images that the arguments select to the trash, after asking for confirmation.
func deleteImages(s *cli.Session, args []string) error {
	found := newDeletion(s)

	var requests []client.DeleteRequest
	for _, arg := range args {
		matches, err := found.find(cli.ParseImage(arg))
		if err != nil {
			return err
		}
		requests = append(requests, matches...)
	}

	if len(found.names) == 0 {
		return fmt.Errorf("no image matches %s; `pier tag ls` lists the images of a repository", strings.Join(args, " "))
	}

	var repos []string
	for _, request := range requests {
		repos = append(repos, request.Repository)
	}

	undo, err := s.UndoPeriod(repos...)
	if err != nil {
		return err
	}

	if !s.Confirmed() {
		found.noteTagsOfImages()
	}

	summary := found.summary()
	planned := cli.Effect{
		Details:  found.names,
		Summary:  found.outcome(undo),
		Question: "Delete " + summary + "?",
		Preview:  requests,
	}
	if proceed, err := s.Confirm(planned); !proceed {
		return err
	}

	if err := deleteAll(s, requests, found); err != nil {
		return err
	}

	return s.Show(requests, "deleted %s; undo with `pier trash restore` within %s", summary, undo)
}

// deleteAll sends the requests, which cover what was found, and shows the progress. If it fails or is interrupted, it
// says how far it got.
func deleteAll(s *cli.Session, requests []client.DeleteRequest, found *deletion) error {
	bar := cli.NewProgress(s.Cmd)
	defer bar.Clear()

	node := s.Client()
	done := 0

	for _, request := range requests {
		if err := client.DeleteImages.Run(s.Context(), node, request); err != nil {
			bar.Clear()
			if done > 0 {
				s.Warn(fmt.Sprintf("stopped after deleting at least %d of %s; `pier trash ls` lists them",
					done, found.summary()))
			}
			return fmt.Errorf("%s: %w", request.Repository, err)
		}

		done += max(len(request.Tags), 1)
		bar.Update(int64(done), int64(len(found.names)), fmt.Sprintf("deleted %d of %s", done, found.summary()))
	}

	return nil
}

// deletion looks up the images that the arguments of `pier rm` select, and remembers them for the summary.
type deletion struct {
	session *cli.Session
	bar     *cli.Progress
	// names lists the tags and digests that were found so far.
	names []string
	// images is the number of names that are digests.
	images int
	// tagged lists the images that were selected by digest and that a tag keeps.
	tagged []cli.Image
	// locked lists the immutable tags that the caller may not delete, and overridden lists those that the caller may.
	locked, overridden []string
}

func newDeletion(s *cli.Session) *deletion {
	return &deletion{session: s, bar: cli.NewProgress(s.Cmd)}
}

// summary counts what was found. It tells tags from images, because deleting a tag leaves its image in place.
func (d *deletion) summary() string {
	var parts []string
	if tags := len(d.names) - d.images; tags > 0 {
		parts = append(parts, cli.Counted(tags, "tag"))
	}
	if d.images > 0 {
		parts = append(parts, cli.Counted(d.images, "image"))
	}

	return strings.Join(parts, " and ")
}

// outcome says what the deletion would do, and names the immutable tags. undo is how long deleted images are kept.
func (d *deletion) outcome(undo string) string {
	var lines []string
	if len(d.overridden) > 0 {
		lines = append(lines, "immutable, but you have permission to delete: "+joinFirst(d.overridden))
	}

	if len(d.locked) > 0 {
		lines = append(lines,
			"immutable, and will be refused without the admin permission: "+joinFirst(d.locked),
			"the command would stop at the first refusal; leave out the immutable tags to delete the rest")
	} else {
		lines = append(lines, fmt.Sprintf("%s would be deleted, and can be restored for %s", d.summary(), undo))
	}

	return strings.Join(lines, "\n")
}

// joinFirst joins as many names as may precede a question, and counts the rest.
func joinFirst(names []string) string {
	if omitted := len(names) - cli.MaxPromptDetails; omitted > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:cli.MaxPromptDetails], ", "), omitted)
	}

	return strings.Join(names, ", ")
}

// noteIfImmutable remembers an immutable tag for the preview.
func (d *deletion) noteIfImmutable(repo string, tag client.Tag) {
	switch {
	case tag.Locked:
		d.locked = append(d.locked, repo+":"+tag.Name)
	case tag.Immutable:
		d.overridden = append(d.overridden, repo+":"+tag.Name)
	}
}

// noteTagsOfImages remembers the immutable tags of the images that were selected by digest. It has to list all tags of
// their repositories, because a client.Reason names only a few.
func (d *deletion) noteTagsOfImages() {
	listed := map[string][]client.Tag{}

	for _, img := range d.tagged {
		if _, ok := listed[img.Repo]; !ok {
			// The tags only add to the preview, so a failed request must not prevent the deletion.
			listed[img.Repo], _ = d.matchingTags(img.Repo, cli.Image{Tag: "*"}, func(int) {})
		}

		for _, tag := range listed[img.Repo] {
			if tag.Digest == img.Digest {
				d.noteIfImmutable(img.Repo, tag)
			}
		}
	}
}

// deleteBatch is the maximum number of tags that one request deletes. All their names must fit into one line of the
// audit log.
const deleteBatch = 200

// find returns the requests that would delete what an argument selects, and warns about images that are in use.
func (d *deletion) find(img cli.Image) ([]client.DeleteRequest, error) {
	switch {
	case img.Tag != "":
		return d.findByTag(img)
	case img.Digest != "":
		return d.findByDigest(img)
	}

	return nil, cli.UsageError("%s: name a tag or a digest, such as %s:1.2; `pier repo rm` deletes a repository", img, img)
}

// findByDigest looks up one image by its digest, which may be abbreviated.
func (d *deletion) findByDigest(img cli.Image) ([]client.DeleteRequest, error) {
	request := client.DigestRequest{Repository: img.Repo, Digest: img.Digest}
	digest, err := cli.Call(d.session, client.CompleteDigest, request)
	if err != nil {
		return nil, fmt.Errorf("%s@%s: %w", img.Repo, img.Digest, err)
	}

	img.Digest = digest

	// The reasons only add to the description, so a failed request must not prevent the deletion.
	reasons, _ := cli.Call(d.session, client.Why, client.WhyRequest{Repository: img.Repo, Digest: digest})
	d.warnIfInUse(img, usesIn(reasons))
	d.names = append(d.names, withTags(img, reasons))
	d.images++

	if slices.ContainsFunc(reasons, func(r client.Reason) bool { return len(r.Tags) > 0 }) {
		d.tagged = append(d.tagged, img)
	}

	return []client.DeleteRequest{{Repository: img.Repo, Digest: digest}}, nil
}

// findByTag treats the repository and the tag of img as patterns, and looks up all matching tags. If img also has a
// digest, only the tags that point at that digest match.
func (d *deletion) findByTag(img cli.Image) ([]client.DeleteRequest, error) {
	if err := pattern.CheckTag(img.Tag); err != nil {
		return nil, cli.UsageError("%v", err)
	}

	repos, err := d.session.Repositories(img.Repo, false)
	if err != nil {
		return nil, err
	}

	defer d.bar.Clear()

	var requests []client.DeleteRequest
	for i, repo := range repos {
		tags, err := d.matchingTags(repo.Name, img, func(found int) {
			d.bar.Update(int64(i), int64(len(repos)), "found "+cli.Counted(len(d.names)+found, "tag"))
		})
		if err != nil {
			return nil, err
		}

		var matching []client.TagAt
		for _, tag := range tags {
			matching = append(matching, client.TagAt{Tag: tag.Name, Digest: tag.Digest})
			d.names = append(d.names, repo.Name+":"+tag.Name)
			d.noteIfImmutable(repo.Name, tag)
			d.warnIfInUse(cli.Image{Repo: repo.Name, Tag: tag.Name}, tag.InUse)
		}

		for batch := range slices.Chunk(matching, deleteBatch) {
			requests = append(requests, client.DeleteRequest{Repository: repo.Name, Tags: batch})
		}
	}

	return requests, nil
}

// matchingTags returns the tags of one repository that img selects, the most recently pushed first. After each page, it
// calls report with the number of tags found so far.
func (d *deletion) matchingTags(repo string, img cli.Image, report func(found int)) ([]client.Tag, error) {
	var tags []client.Tag

	request := client.ListRequest{Repository: repo, Tag: img.Tag, InUse: true}
	for page, err := range cli.NarrowedPages(d.session, client.ListTags, request, cli.NextTags) {
		if err != nil {
			return nil, err
		}

		for _, tag := range page.Tags {
			if img.Selects(tag.Name, tag.Digest) {
				tags = append(tags, tag)
			}
		}
		report(len(tags))
	}

	slices.SortStableFunc(tags, func(a, b client.Tag) int { return b.Pushed.Compare(a.Pushed) })
	return tags, nil
}

// warnIfInUse prints a warning if an image that is about to be deleted appears in any in-use list.
func (d *deletion) warnIfInUse(i cli.Image, lists []client.InUse) {
	if len(lists) > 0 {
		d.bar.Clear()
		d.session.Warn(fmt.Sprintf("%s is %s", i, inUseIn(lists)))
	}
}

// usesIn returns the in-use lists among the reasons for keeping an image.
func usesIn(reasons []client.Reason) []client.InUse {
	for _, r := range reasons {
		if len(r.InUse) > 0 {
			return r.InUse
		}
	}
	return nil
}
