package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/model"
	"pier/internal/pattern"
)

const (
	// tagBatch is how many images of a repository are copied before their tags are set.
	tagBatch = 100
	// maxHeld is the size in bytes of the largest manifest that stays in memory until its tag is set.
	maxHeld = 64 << 10
)

// repository copies the images of one repository.
type repository struct {
	*copier
	name        string // The name in the source is empty for an OCI layout that has only tags.
	destName    string
	tagPatterns []string
	selected    []Image
	attachments []Image // referrers, and tags such as sha256-….sig

	*contents // This is set only during copyAll, so that finished repositories take no memory.
}

// contents is what a transfer has learned about a destination repository.
type contents struct {
	manifests memo[error]    // the result of copying each manifest
	complete  memo[struct{}] // the manifests whose references have all been copied

	// Only Copy uses these two fields.
	destTags map[string]model.Tag // the tags from before the transfer
	blobs    memo[error]          // the result of copying each blob
}

// tagChange is a tag that is ready to be set, because everything that its image references has been copied. If Body is
// nil, the manifest has to be read again.
type tagChange struct {
	model.ManifestPush
	missingChild digest.Digest // For a sparse index, this is the first manifest that the source lacks.
}

// list reads the repository's images from the source, and keeps the selected ones, oldest first.
func (r *repository) list(ctx context.Context) error {
	destName, err := r.selection.rename(r.name)
	if err != nil {
		return err
	}
	r.destName = destName

	images, err := r.from.Images(ctx, r.name)
	if err != nil {
		return err
	}

	for _, image := range images {
		if image.subject() != "" {
			r.attachments = append(r.attachments, image)
		} else if pattern.MatchTag(image.Tag, r.tagPatterns...) {
			r.selected = append(r.selected, image)
		}
	}
	slices.SortStableFunc(r.selected, func(a, b Image) int { return compareAge(a.Pushed, b.Pushed) })

	// Attachments are of no use if no image is selected. The exception is an incremental bundle, which may bring new
	// signatures for the images of an earlier bundle.
	if len(r.selected) == 0 && !r.selectsAllTags() && !r.isBundle {
		r.attachments = nil
	}

	r.update(func(result *Result) {
		if r.imageCount() > 0 {
			result.Repositories++
		}

		result.Images += r.imageCount()
		if result.Images > maxImages && !r.unlimited {
			r.stop(fmt.Errorf("the source has more than %d tags; select some of them with a pattern", maxImages))
		}
	})
	return nil
}

func (r *repository) imageCount() int {
	return len(r.selected) + len(r.attachments)
}

func (r *repository) selectsAllTags() bool {
	return slices.Contains(r.tagPatterns, "*")
}

// displayName returns the name under which the repository's failures are reported.
func (r *repository) displayName() string {
	return cmp.Or(r.name, r.destName)
}

// compareAge orders older times first. The zero time stands for now, and so comes last.
func compareAge(a, b time.Time) int {
	if a.IsZero() || b.IsZero() {
		return b.Compare(a)
	}
	return a.Compare(b)
}

// copyAll copies the selected images, and then their attachments.
func (r *repository) copyAll(ctx context.Context) {
	if r.imageCount() == 0 {
		return
	}

	r.contents = &contents{}
	defer func() { r.contents = nil }()

	if err := r.to.begin(ctx, r); err != nil {
		r.finish(ctx, Outcome{Name: r.displayName(), Err: err})
		r.skip(r.imageCount())
		return
	}

	r.copyImages(ctx, r.selected)

	// An attachment can have attachments of its own, such as the signature of an SBOM.
	for {
		wanted := r.takeWantedAttachments(ctx)
		if len(wanted) == 0 {
			break
		}
		r.copyImages(ctx, wanted)
	}

	r.skip(len(r.attachments))
}

// takeWantedAttachments removes the attachments that should be copied now from r.attachments, and returns them.
func (r *repository) takeWantedAttachments(ctx context.Context) []Image {
	var wanted, remaining []Image
	for _, image := range r.attachments {
		if r.wantsAttachmentsOf(ctx, image.subject()) {
			wanted = append(wanted, image)
		} else {
			remaining = append(remaining, image)
		}
	}

	r.attachments = remaining
	return wanted
}

// wantsAttachmentsOf reports whether a manifest's attachments should be copied. If the transfer is limited to some tags
// or platforms, attachments are copied only for the manifests that the destination has.
func (r *repository) wantsAttachmentsOf(ctx context.Context, subject digest.Digest) bool {
	selectsEverything := r.selectsAllTags() && len(r.platforms) == 0
	if selectsEverything || r.complete.has(subject) {
		return true
	}

	atDest, err := r.hasManifest(ctx, subject)
	return atDest || err != nil // Copying the attachment will report the error.
}

// skip removes images that won't be copied from the total.
func (r *repository) skip(images int) {
	r.update(func(result *Result) { result.Images -= images })
}

// copyImages copies images in batches. After each batch it sets the tags one by one, because their order decides which
// of two tags with the same time is newer.
func (r *repository) copyImages(ctx context.Context, images []Image) {
	for batch := range slices.Chunk(images, tagBatch) {
		changes := r.copyBatch(ctx, batch)

		for i, change := range changes {
			if change.Tag != "" && ctx.Err() == nil {
				err := r.setTag(ctx, change)
				r.finishImage(ctx, batch[i], err)
			}
		}
	}
}

// copyBatch copies images concurrently, and returns the result of copyImage for each of them.
func (r *repository) copyBatch(ctx context.Context, batch []Image) []tagChange {
	changes := make([]tagChange, len(batch))
	var work sync.WaitGroup

	for i, image := range batch {
		if err := r.imageSlots.Acquire(ctx, 1); err != nil {
			break
		}

		work.Go(func() {
			defer r.imageSlots.Release(1)
			r.update(func(result *Result) { result.Begun++ })

			change, err := r.copyImage(ctx, image)
			if change.Tag == "" {
				r.finishImage(ctx, image, err)
			}
			changes[i] = change

			r.update(func(result *Result) { result.Done++ })
		})
	}

	work.Wait()
	return changes
}

func (r *repository) finishImage(ctx context.Context, image Image, err error) {
	r.finish(ctx, Outcome{Name: image.nameIn(r.displayName()), Selected: true, Err: err})
}

// copyImage copies an image and its referrers. It returns the zero tagChange unless the image's tag has to be set.
func (r *repository) copyImage(ctx context.Context, image Image) (tagChange, error) {
	if image.Err != nil {
		return tagChange{}, image.Err
	}

	w := &walk{repository: r, visited: new(atomic.Int64)}
	if r.oneSubject && image.Subject != "" {
		w.visited = &r.visitedByReferrers
	}
	defer w.copyReferrers(ctx)

	if image.Tag == "" {
		return tagChange{}, w.copyManifest(ctx, image.Digest, 0)
	}

	change, err := r.to.copyTagged(ctx, w, image)
	switch {
	case errors.Is(err, ErrSkipTag):
		return tagChange{}, nil
	case errors.Is(err, missingManifest(image.Tag)) && r.tagHasVanished(ctx, image.Tag):
		return tagChange{}, nil
	case err != nil:
		return tagChange{}, err
	case change.Digest == change.Replaces:
		r.update(func(result *Result) { result.Unchanged++ })
		return tagChange{}, nil
	}

	if len(change.Body) > maxHeld {
		change.Body = nil
	}
	return change, nil
}

// tagHasVanished reports whether the source no longer lists a tag. A running registry may delete tags during a
// transfer, and that is not a failure.
func (r *repository) tagHasVanished(ctx context.Context, tag string) bool {
	images, err := r.from.Images(ctx, r.name)
	return err == nil && !slices.ContainsFunc(images, func(image Image) bool { return image.Tag == tag })
}

// setTag pushes a manifest with its tag, and counts the tag.
func (r *repository) setTag(ctx context.Context, change tagChange) error {
	if change.Body == nil && !r.dryRun {
		m, err := r.load(ctx, Image{Digest: change.Digest})
		if err != nil {
			return err
		}
		change.MediaType = m.MediaType
		change.Body = m.body
	}

	if err := r.pushManifest(ctx, change.ManifestPush, change.missingChild); err != nil {
		return err
	}

	r.update(func(result *Result) {
		if change.Replaces == "" {
			result.Added++
		} else {
			result.Moved++
		}
	})
	return nil
}

// pushManifest stores a manifest, except in a dry run. If the destination refuses an index that has a missingChild, the
// error explains how to allow sparse indexes.
func (r *repository) pushManifest(ctx context.Context, push model.ManifestPush, missingChild digest.Digest) error {
	if r.dryRun {
		return nil
	}

	err := r.to.PushManifest(ctx, r.destName, push)
	if missingChild != "" && statusOf(err) == http.StatusBadRequest {
		return sparseError{missingChild}
	}
	return err
}

// load reads and verifies a manifest from the source: by digest if the image has one, and otherwise by tag.
func (r *repository) load(ctx context.Context, image Image) (manifest, error) {
	if err := image.check(); err != nil {
		return manifest{}, err
	}

	reference := cmp.Or(string(image.Digest), image.Tag)
	mediaType, body, err := r.from.Manifest(ctx, r.name, reference)
	if isMissing(err) {
		return manifest{}, missingManifest(reference)
	}
	if err != nil {
		return manifest{}, err
	}

	return r.parse(ctx, image.Digest, mediaType, body)
}

// hasManifest validates a digest that came from the source, and reports whether the destination has that manifest.
func (r *repository) hasManifest(ctx context.Context, d digest.Digest) (bool, error) {
	if _, err := fsm.ParseDigest(string(d)); err != nil {
		return false, err
	}
	return r.to.HasManifest(ctx, r.destName, d)
}
