package image

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/pattern"
)

// newRemove returns the `pier image rm` command.
func newRemove() *cobra.Command {
	s := &cli.Session{}
	var purge bool

	cmd := &cobra.Command{
		Use:   "rm IMAGE...",
		Short: "Delete tags or images",
		Long: "IMAGE is REPOSITORY:TAG or REPOSITORY@DIGEST. In the first form, both parts can be patterns with *.\n" +
			"Deleting a tag leaves the image's other tags in place. Deleting by digest deletes the image with all\n" +
			"its tags. The images that a tag pointed at earlier stay; `pier image ls --untagged` lists them.\n\n" +
			"You can restore deleted images with `pier trash restore` for 14 days, or for the period that a\n" +
			"policy sets with --undo. After that, garbage collection frees their space.\n\n" +
			"Use --purge if an image contains a leaked secret. It immediately removes the image and all its tags\n" +
			"from all nodes, even if the image is in the trash. A purge can't be undone, and requires the admin\n" +
			"permission. It leaves the tag's earlier images, and names them, so that you can purge them by digest.",
		Example: "  pier image rm team/app:1.2\n  pier image rm 'ci/*:pr-*' --dry-run\n  pier image rm --purge team/app:1.3",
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
	found := &deletion{impact: cli.Impact{Session: s}}

	var requests []client.DeleteRequest
	for _, arg := range args {
		matches, err := found.find(cli.ParseImage(arg))
		if err != nil {
			return err
		}
		requests = append(requests, matches...)
	}

	if len(found.names) == 0 {
		return cli.NoSuchImage("no image matches %s; `pier image ls` lists the images of a repository",
			strings.Join(args, " "))
	}

	var repos []string
	for _, request := range requests {
		repos = append(repos, request.Repository)
	}

	undo, err := s.UndoPeriod(repos...)
	if err != nil {
		return err
	}

	summary := found.summary()
	planned := cli.Effect{
		Details:  found.names,
		Summary:  found.impact.Summary(summary + " would be deleted, and can be restored for " + undo),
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

// deletion looks up the images that the arguments of `pier image rm` select, and remembers them for the summary.
type deletion struct {
	impact cli.Impact
	// names lists the tags and digests that were found so far.
	names []string
	// images is the number of names that are digests.
	images int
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

// deleteBatch is the maximum number of tags that one request deletes. All their names must fit into one line of the
// audit log.
const deleteBatch = 200

// find returns the requests that would delete what an argument selects, and adds their previews to the impact.
func (d *deletion) find(img cli.Image) ([]client.DeleteRequest, error) {
	selected, err := selectImages(d.impact.Session, img)
	if err != nil {
		return nil, err
	}

	var requests []client.DeleteRequest
	for _, inRepo := range selected {
		if err := d.add(inRepo, img); err != nil {
			return nil, err
		}

		if inRepo.Digest != "" {
			requests = append(requests, inRepo)
		}
		for batch := range slices.Chunk(inRepo.Tags, deleteBatch) {
			requests = append(requests, client.DeleteRequest{Repository: inRepo.Repository, Tags: batch})
		}
	}

	return requests, nil
}

// add records the names and the preview of what img has selected in one repository.
func (d *deletion) add(selected client.DeleteRequest, img cli.Image) error {
	if selected.Digest != "" {
		name, err := d.impact.AddImage(selected.Repository, selected.Digest)
		d.names = append(d.names, name)
		d.images++
		return err
	}

	var digests []string
	for _, tag := range selected.Tags {
		d.names = append(d.names, selected.Repository+":"+tag.Tag)
		if img.Digest != "" && !slices.Contains(digests, tag.Digest) {
			digests = append(digests, tag.Digest)
		}
	}

	request := client.PreviewRequest{Repository: selected.Repository, Tag: img.Tag, Digests: strings.Join(digests, " ")}
	_, err := d.impact.Add(request)
	return err
}

// selectImages returns what an argument selects, with one entry for each repository that has a match.
func selectImages(s *cli.Session, img cli.Image) ([]client.DeleteRequest, error) {
	if img.Tag != "" {
		return selectTags(s, img)
	}
	if img.Digest == "" {
		return nil, cli.UsageError("%s: name a tag or a digest, such as %[1]s:1.2; `pier repo rm` deletes a repository", img)
	}

	digest, err := s.Call(client.CompleteDigest, client.DigestRequest{Repository: img.Repo, Digest: img.Digest})
	if err != nil {
		return nil, fmt.Errorf("%s@%s: %w", img.Repo, img.Digest, err)
	}

	return []client.DeleteRequest{{Repository: img.Repo, Digest: digest}}, nil
}

// selectTags treats the repository and the tag of img as patterns, and looks up all matching tags. If img also has a
// digest, only the tags that point at that digest match.
func selectTags(s *cli.Session, img cli.Image) ([]client.DeleteRequest, error) {
	if err := pattern.CheckTag(img.Tag); err != nil {
		return nil, cli.UsageError("%v", err)
	}

	repos, err := s.Repositories(img.Repo, false)
	if err != nil {
		return nil, err
	}

	bar := cli.NewProgress(s.Cmd)
	defer bar.Clear()

	var selected []client.DeleteRequest
	total := 0

	for i, repo := range repos {
		tags, err := matchingTags(s, repo.Name, img, func(found int) {
			bar.Update(int64(i), int64(len(repos)), "found "+cli.Counted(total+found, "tag"))
		})
		if err != nil {
			return nil, err
		}
		if len(tags) == 0 {
			continue
		}

		inRepo := client.DeleteRequest{Repository: repo.Name}
		for _, tag := range tags {
			inRepo.Tags = append(inRepo.Tags, client.TagAt{Tag: tag.Name, Digest: tag.Digest})
		}

		selected = append(selected, inRepo)
		total += len(tags)
	}

	return selected, nil
}

// matchingTags returns the tags of one repository that img selects, the most recently pushed first. After each page, it
// calls report with the number of tags found so far.
func matchingTags(s *cli.Session, repo string, img cli.Image, report func(found int)) ([]client.Tag, error) {
	var tags []client.Tag

	request := client.TagsRequest{Repository: repo, Tag: img.Tag}
	for page, err := range s.Pages(client.ListTags, request, cli.NextTags) {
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
