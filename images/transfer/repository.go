package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/images/remote"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
)

const (
	// maxWaiting is how many images of a repository may be copied ahead of the next tag to set.
	maxWaiting = 100
	// maxHeld is the size in bytes of the largest manifest that stays in memory until its tag is set.
	maxHeld = 64 << 10
)

// repository copies the images of one repository.
type repository struct {
	*copier
	name        string // The name in the source is empty for an OCI layout that has only tags.
	destName    string
	tagPatterns []string
	pinned      []digest.Digest // the images that the selection names by digest
	selected    []Image
	attachments []Image // referrers, and tags such as sha256-….sig
	// loneAttestations maps a selected platform to the only BuildKit attestation that may be copied without its index,
	// or to "". It has no entries if the source can't tell.
	loneAttestations map[digest.Digest]digest.Digest

	omitted map[omission][]string // the names of the images that were left out, guarded by mu

	*contents // This is set only during copyAll, so that finished repositories take no memory.
}

// contents is what a transfer has learned about a destination repository.
type contents struct {
	manifests memo[error] // the result of copying each manifest
	// complete holds the manifests whose references have all been copied. The channel is closed once their referrers
	// have been copied too.
	complete memo[chan struct{}]
	parts    memo[struct{}]     // see noteParts
	attached memo[struct{}]     // the manifests that have a subject
	origins  memo[model.Origin] // see noteOrigins

	failedListings  atomic.Int64 // how many listings of referrers in a row have failed
	refusedListings atomic.Int64 // how many in a row have ended with remote.ErrReferrersRefused
	skippedListings atomic.Int64

	lacksReferrersAPI atomic.Bool     // whether a listing has ended with remote.ErrReferrersUnsupported
	unlisted          []digest.Digest // the manifests whose referrers are unknown for that reason, guarded by mu

	// copySignatures indexes the attachments by subject, and notes the subjects whose attachments it has copied.
	bySubject   map[digest.Digest][]Image
	copiedEarly map[digest.Digest]bool
	// refused holds the tags that the destination has refused so far; see retryRefusedTags.
	refused []refusedTag

	blobs       memo[error]    // the result of copying each blob, unless the transfer is a Sync
	foundAtDest memo[struct{}] // the manifests that a Replicator has found under the destination's tags

	// Only Copy uses these fields.
	newestDestTag string
	destTags      map[string]model.Tag // the tags from before the transfer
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

	if err := r.limit.check(r); err != nil {
		return err
	}

	images, err := r.listImages(ctx)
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

	isPinned := func(image Image) bool { return image.Tag == "" && slices.Contains(r.pinned, image.Digest) }
	r.selected = slices.DeleteFunc(r.selected, isPinned)
	r.selected = append(r.selected, imagesOfDigests(r.pinned)...)
	r.selected = slices.DeleteFunc(r.selected, func(image Image) bool { return !r.scope.includes(image) })

	if err := r.selectCompanions(ctx); err != nil {
		r.selected = nil
		r.attachments = nil
		return err
	}
	r.selected = append(r.selected, r.scope.platformImages()...)

	if len(r.selected) == 0 {
		r.attachments = slices.DeleteFunc(r.attachments, func(image Image) bool { return image.onlyWithSubject })
		if len(images) > 0 && len(r.attachments) == 0 && r.selectsAllTags() {
			return fs.ErrNotExist
		}
	}

	// Attachments are of no use if no image is selected. The exception is an incremental bundle, which may bring new
	// signatures for the images of an earlier bundle.
	if len(r.selected) == 0 && !r.selectsAllTags() && !r.isBundle {
		r.attachments = nil
	}

	r.update(func(result *Result) {
		if r.imageCount() > 0 {
			result.Repositories++
			result.Names = append(result.Names, r.destName)
		}

		result.Images += r.imageCount()
		if result.Images > maxImages && !r.unlimited {
			r.stop(fmt.Errorf("the source has more than %d tags; select some of them with a pattern", maxImages))
		}
	})
	return nil
}

// listImages returns the result of Images, or the untagged images if the repository has no others.
func (r *repository) listImages(ctx context.Context) ([]Image, error) {
	images, err := r.from.Images(ctx, r.name)
	if errors.Is(err, errUnconfirmed) {
		r.note(r.displayName(), err.Error())
		return images, nil
	}
	if _, isRegistry := r.from.(*registry); isRegistry && remote.IsRefusal(err) {
		return r.namedImages(err)
	}
	if len(images) > 0 || (err != nil && !isMissing(err)) {
		return images, err
	}

	images = r.listUntagged(ctx, func(image Image) bool { return slices.Contains(r.pinned, image.Digest) })
	if len(images) == 0 && len(r.pinned) == 0 {
		return nil, err
	}
	return images, nil
}

// namedImages returns the selected tags of a repository that refuses to list its tags. It fails with listErr if a
// pattern has a wildcard.
func (r *repository) namedImages(listErr error) ([]Image, error) {
	var tags []oci.Tag
	for _, text := range r.tagPatterns {
		if text == noTags {
			continue
		}

		tag, err := oci.ParseTag(text)
		if err != nil {
			return nil, listErr
		}
		tags = append(tags, tag)
	}

	r.note(r.displayName(), "the source refuses to list tags, so signatures with tags such as sha256-….sig may be missing")
	slices.Sort(tags)
	return ImagesOfTags(slices.Compact(tags)), nil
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

	for _, platform := range r.scope.platformImages() {
		r.parts.offer(platform.Digest, struct{}{})
	}

	attachments := slices.Clone(r.attachments)
	r.copyImages(ctx, r.selected)
	r.retryUnlisted(ctx)
	r.attachments = slices.DeleteFunc(r.attachments, func(image Image) bool { return r.copiedEarly[image.subject()] })

	// An attachment can have attachments of its own, such as the signature of an SBOM.
	for {
		wanted := r.takeWantedAttachments(ctx)
		if len(wanted) == 0 {
			break
		}
		r.copyImages(ctx, wanted)
	}

	r.skip(len(r.attachments))
	r.copyUntagged(ctx, attachments)
	r.retryRefusedTags(ctx)
	r.reportSkippedListings(ctx)
	r.reportOmitted()
}

// release frees the memory of a repository that has been copied, and lets the destination do the same.
func (r *repository) release(ctx context.Context) {
	r.selected = nil
	r.attachments = nil

	if r.onCopied == nil || ctx.Err() != nil {
		return
	}
	if err := r.onCopied(r.destName); err != nil {
		r.stop(err)
	}
}

// takeWantedAttachments removes the attachments that should be copied now from r.attachments, and returns them.
func (r *repository) takeWantedAttachments(ctx context.Context) []Image {
	var wanted, remaining []Image
	for _, image := range r.attachments {
		if r.wantsAttachment(ctx, image) {
			wanted = append(wanted, image)
		} else {
			remaining = append(remaining, image)
		}
	}

	r.attachments = remaining
	return wanted
}

// wantsAttachment reports whether an attachment should be copied. If the transfer is limited to some tags
// or platforms, attachments are copied only for the manifests that the destination has.
func (r *repository) wantsAttachment(ctx context.Context, image Image) bool {
	subject := image.subject()
	selectsEverything := r.selectsAllTags() && len(r.platforms) == 0 && !image.onlyWithSubject

	// A Replicator doesn't ask its destination, which could claim to have an image in order to get its SBOM.
	if source, isReplication := r.from.(replicaSource); isReplication && !r.complete.has(subject) {
		return selectsEverything && r.scope.includes(image) && source.standsAlone(ctx, r, image)
	}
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

// startedImage is an image that is being copied. The channel delivers the result of copyImage.
type startedImage struct {
	Image
	change chan tagChange
}

// copyImages copies images concurrently. It sets each tag as early as possible, so that an interruption loses little,
// but in the given order, because that order decides which of two tags with the same time is newer.
func (r *repository) copyImages(ctx context.Context, images []Image) {
	r.noteOrigins(images)

	queue := make(chan startedImage, maxWaiting)
	go r.startImages(ctx, images, queue)

	for image := range queue {
		change := <-image.change
		if change.Tag == "" || ctx.Err() != nil {
			continue
		}

		err := r.setTag(ctx, change)
		if err != nil && !isFatal(err) && image.subject() == "" {
			// A policy may reserve the tag for signed images.
			r.copySignatures(ctx, change.Digest)
			err = r.setTag(ctx, change)
		}

		if statusOf(err) == http.StatusForbidden && !isFatal(err) && image.subject() == "" {
			change.Body = nil
			r.refused = append(r.refused, refusedTag{Image: image.Image, change: change})
			continue
		}
		r.finishImage(ctx, image.Image, err)
	}
}

// refusedTag is a tag that a policy of the destination hasn't allowed yet.
type refusedTag struct {
	Image
	change tagChange
}

// retryRefusedTags makes a last attempt to set the refused tags. A platform can owe its signature to an index that has
// been copied since the first attempt.
func (r *repository) retryRefusedTags(ctx context.Context) {
	for _, tag := range r.refused {
		if ctx.Err() != nil {
			return
		}
		r.finishImage(ctx, tag.Image, r.setTag(ctx, tag.change))
	}
}

// startImages starts to copy each image once a slot is free, and finally closes the queue.
func (r *repository) startImages(ctx context.Context, images []Image, queue chan<- startedImage) {
	defer close(queue)

	for _, image := range images {
		if err := r.imageSlots.Acquire(ctx, 1); err != nil {
			return
		}

		started := startedImage{Image: image, change: make(chan tagChange, 1)}
		go func() {
			defer r.imageSlots.Release(1)
			r.update(func(result *Result) { result.Begun++ })

			change, err := r.copyImage(ctx, image)
			if change.Tag == "" {
				r.finishImage(ctx, image, err)
			}

			r.update(func(result *Result) { result.Done++ })
			started.change <- change
		}()
		queue <- started
	}
}

// copySignatures copies the attachments and referrers of one image ahead of their turn.
func (r *repository) copySignatures(ctx context.Context, subject digest.Digest) {
	if r.bySubject == nil {
		r.bySubject = make(map[digest.Digest][]Image)
		r.copiedEarly = make(map[digest.Digest]bool)
		for _, image := range r.attachments {
			r.bySubject[image.subject()] = append(r.bySubject[image.subject()], image)
		}
	}

	if r.copiedEarly[subject] {
		return
	}
	r.copiedEarly[subject] = true
	r.copyImages(ctx, r.bySubject[subject])

	// The walk for another tag of the same image may still be copying the referrers.
	if done := r.complete.get(subject); done != nil {
		<-done
	}
}

// finish records an outcome, unless a rate limit has postponed the work. An omission counts as a success.
func (r *repository) finish(ctx context.Context, outcome Outcome) {
	if reason, isOmitted := errors.AsType[omission](outcome.Err); isOmitted {
		r.omit(outcome.Name, reason)
		if !outcome.Selected {
			return
		}
		outcome.Err = nil
	}

	if !r.limit.postpones(r, outcome) {
		r.record(ctx, outcome)
	}
}

func (r *repository) finishImage(ctx context.Context, image Image, err error) {
	r.finish(ctx, Outcome{Name: image.nameIn(r.displayName()), Selected: true, Err: err})
}

// copyImage copies an image and its referrers. It returns the zero tagChange unless the image's tag has to be set.
func (r *repository) copyImage(ctx context.Context, image Image) (tagChange, error) {
	if image.Err != nil {
		return tagChange{}, image.Err
	}
	if err := r.limit.check(r); err != nil {
		return tagChange{}, err
	}

	w := &walk{repository: r, visited: new(atomic.Int64), done: make(chan struct{})}
	defer close(w.done)

	if r.oneSubject && image.Subject != "" {
		w.visited = &r.visitedByReferrers
	}
	defer w.copyReferrers(ctx)

	if _, isForecast := r.to.(forecaster); image.Tag == "" && !isForecast {
		err := w.copyManifest(ctx, image.Digest, 0)
		switch {
		case !errors.Is(err, missingManifest(image.Digest.String())):
			return tagChange{}, err
		case image.discovered:
			return tagChange{}, nil // The source has deleted the manifest, but still has a trace of it.
		default:
			return tagChange{}, absentError{err}
		}
	}

	change, err := r.to.copyTagged(ctx, w, image)
	if err == nil && image.subject() != "" {
		r.parts.offer(change.Digest, struct{}{})
	}

	switch {
	case errors.Is(err, ErrSkipTag):
		return tagChange{}, nil
	case errors.Is(err, missingManifest(cmp.Or(string(image.Digest), image.Tag))) && r.tagHasVanished(ctx, image.Tag):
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
			if len(result.AddedTags) < maxFailures {
				result.AddedTags = append(result.AddedTags, r.destName+":"+change.Tag)
			}
		} else {
			result.Moved++
			if len(result.MovedTags) < maxFailures {
				result.MovedTags = append(result.MovedTags, r.destName+":"+change.Tag+"@"+change.Replaces.String())
			}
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

	push.Sparse = missingChild != "" && r.partial != NoPartialImages
	if push.Tag == "" {
		push.Origin = r.origins.get(push.Digest)
	}

	err := r.to.PushManifest(ctx, r.destName, push)
	if errors.Is(err, model.ErrOriginIgnored) {
		r.note(r.displayName(), originNote)
		return nil
	}

	refusesSparse := missingChild != "" && statusOf(err) == http.StatusBadRequest
	switch {
	case refusesSparse && isPushError(err):
		return fmt.Errorf("the source lacks the manifest %s of this index; %w", missingChild, err)
	case refusesSparse:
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

// loadDigest is like load, but spares a registry the request if the destination has the manifest.
func (r *repository) loadDigest(ctx context.Context, d digest.Digest, mayBeAtDest bool) (manifest, error) {
	if mayBeAtDest && r.stored != nil {
		if mediaType, body, err := r.stored.ReadManifest(ctx, r.destName, d); err == nil {
			return r.parse(ctx, d, mediaType, body)
		}
	}
	return r.load(ctx, Image{Digest: d})
}

// hasManifest validates a digest that came from the source, and reports whether the destination has that manifest.
func (r *repository) hasManifest(ctx context.Context, d digest.Digest) (bool, error) {
	if _, err := oci.ParseDigest(string(d)); err != nil {
		return false, err
	}
	if r.foundAtDest.has(d) {
		return true, nil
	}
	return r.to.HasManifest(ctx, r.destName, d)
}
