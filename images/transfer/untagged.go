package transfer

import (
	"context"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"pier/internal/model"
	"pier/internal/oci"
)

// UntaggedLister is implemented by a Source that may have manifests which Images doesn't list. Deployments can refer to
// those by digest, so a transfer of a whole repository includes them.
type UntaggedLister interface {
	// Untagged lists the untagged images of a repository, and may include any of its other manifests. It returns
	// errors.ErrUnsupported or model.ErrUntaggedWithheld if the source doesn't reveal them.
	Untagged(ctx context.Context, repo string) ([]Image, error)
}

const (
	databaseNote = "the directory has untagged images. If it belongs to Harbor or GitLab, which keep tags in a " +
		"database, then its tags may be missing or outdated; import from the running registry with --replace"
	expiringNote = "untagged images that the source is going to garbage collect aren't pinned, so they may expire " +
		"here too; to pin any of them, name them with --digests"
	originNote = "the untagged images count as pushed by digest, because recording their former tags and which of them " +
		"were deleted needs the admin permission"
)

// listUntagged returns the manifests that the source lists without a tag, except those that the transfer has handled.
func (r *repository) listUntagged(ctx context.Context, isHandled func(Image) bool) []Image {
	lister, ok := r.from.(UntaggedLister)
	if !ok || !r.selectsAllTags() || r.limit.check(r) != nil {
		return nil
	}

	images, err := lister.Untagged(ctx, r.name)
	if isUnlisted(err) {
		r.noteUnlisted(err)
	} else if err != nil && !isMissing(err) {
		r.finish(ctx, Outcome{Name: r.displayName(), Err: fmt.Errorf("list the untagged images: %w", err)})
	}

	images = slices.DeleteFunc(images, isHandled)
	if r.skipUntagged && len(images) > 0 {
		r.noteSkippedUntagged(len(images))
		return nil
	}

	_, isRegistry := r.from.(*registry)
	if isRegistry && slices.ContainsFunc(images, func(image Image) bool { return image.Expires }) {
		r.note(r.displayName(), expiringNote)
	}

	for i := range images {
		images[i].discovered = true
	}
	return images
}

// copyUntagged copies the manifests that no tag has led to. attachments holds all that the source has listed.
func (r *repository) copyUntagged(ctx context.Context, attachments []Image) {
	isSelected := make(map[digest.Digest]bool)
	for _, image := range r.selected {
		isSelected[image.Digest] = true
	}

	isAttached := make(map[digest.Digest]bool)
	for _, image := range attachments {
		isAttached[image.Digest] = true
	}

	untagged := r.listUntagged(ctx, func(image Image) bool {
		isPart := isAttached[image.Digest] || r.manifests.has(image.Digest)
		return isSelected[image.Digest] || (isPart && !image.isMoreThanPart())
	})
	r.update(func(result *Result) { result.Images += len(untagged) })
	r.copyImages(ctx, untagged)

	// Only now is it known which of the manifests are merely parts of others.
	var group errgroup.Group
	group.SetLimit(imagesAtOnce)
	for _, image := range slices.Concat(r.selected, untagged) {
		group.Go(func() error {
			if err := r.protect(ctx, image); err != nil {
				r.finish(ctx, Outcome{Name: image.nameIn(r.displayName()), Err: err})
			}
			return nil
		})
	}
	_ = group.Wait()
}

// noteOrigins remembers the origins of images before any of them is copied. The destination accepts an origin only with
// the first push of a manifest, which may happen on behalf of an index.
func (r *repository) noteOrigins(images []Image) {
	for _, image := range images {
		if image.Origin.Cause != "" {
			r.origins.offer(image.Digest, image.Origin)
		}
	}
}

// protect gives a copied image the protection that it has at the source.
func (r *repository) protect(ctx context.Context, image Image) error {
	if r.needsKeeping(image) {
		return r.keep(ctx, image)
	}

	// The destination may have taken such an image for a mere platform or attachment.
	if r.parts.has(image.Digest) && image.isMoreThanPart() && r.isCopiedWithoutTag(image) {
		return r.pushAgain(ctx, image, false)
	}
	return nil
}

// needsKeeping reports whether an image has been copied, and has to be pinned.
func (r *repository) needsKeeping(image Image) bool {
	isPart := image.discovered && r.parts.has(image.Digest) && !image.outlastsIndexes()
	return r.isCopiedWithoutTag(image) && !image.Expires && !isPart
}

func (r *repository) isCopiedWithoutTag(image Image) bool {
	return image.Tag == "" && image.Err == nil && r.complete.has(image.Digest) && r.manifests.get(image.Digest) == nil
}

// isMoreThanPart reports whether the source keeps an image for its own sake, even if an index lists it.
func (i Image) isMoreThanPart() bool {
	return i.Origin.Cause == model.CauseReplaced || i.Origin.Cause == model.CausePushedByDigest
}

// outlastsIndexes reports whether the source keeps an image for its own sake, and without a time limit.
func (i Image) outlastsIndexes() bool { return i.isMoreThanPart() && !i.Expires }

// noteParts records the manifests that live as long as another one: the entries of an index, and referrers.
func (r *repository) noteParts(m manifest) {
	for _, entry := range slices.Concat(m.Manifests, m.Others) {
		r.parts.offer(entry.Digest, struct{}{})
	}
	if m.Subject != "" {
		r.parts.offer(m.digest, struct{}{})
		r.attached.offer(m.digest, struct{}{})
	}
}

// noteFallbackIndex records an index as a part if it lists only referrers. At a registry without the referrers API,
// clients replace such an index for each new signature, and leave the old one untagged. The entries of the index must
// have been copied.
func (r *repository) noteFallbackIndex(m manifest) {
	isImage := func(entry oci.Descriptor) bool { return !r.attached.has(entry.Digest) }
	if len(m.Manifests) > 0 && !slices.ContainsFunc(m.Manifests, isImage) {
		r.parts.offer(m.digest, struct{}{})
	}
}

// pushAgain pushes a copied image by its digest, except in a dry run. With pin, garbage collection will keep the image
// whatever the destination's rules say.
func (r *repository) pushAgain(ctx context.Context, image Image, pin bool) error {
	if r.dryRun {
		return nil
	}

	m, err := r.loadDigest(ctx, image.Digest, true)
	if err != nil {
		return err
	}

	push := m.push()
	push.Keep = pin
	push.Sparse = r.partial != NoPartialImages
	return r.to.PushManifest(ctx, r.destName, push)
}

// keep pins a copied image, and counts it.
func (r *repository) keep(ctx context.Context, image Image) error {
	if err := r.pushAgain(ctx, image, true); err != nil {
		return err
	}

	if _, isDirectory := r.from.(*distribution); isDirectory && image.discovered && !image.wasTagged {
		r.note("", databaseNote)
	}

	r.update(func(result *Result) {
		result.Untagged++
		if len(result.UntaggedImages) < maxFailures {
			result.UntaggedImages = append(result.UntaggedImages, image.nameIn(r.destName))
		}
	})
	return nil
}

func imagesOfDigests(digests []digest.Digest) []Image {
	var images []Image
	for _, d := range slices.Compact(slices.Sorted(slices.Values(digests))) {
		images = append(images, Image{Digest: d})
	}
	return images
}
