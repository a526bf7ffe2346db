package transfer

import (
	"cmp"
	"context"
	"errors"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"

	"pier/internal/oci"
)

// ErrSkipTag is returned by SyncDestination.PlanTag to leave a tag as it is, without copying its image.
var ErrSkipTag = errors.New("skip this tag")

// SyncDestination receives the images of a Sync. Unlike a Destination, it has its own access to the source, so no blobs
// pass through the transfer. A SyncDestination must be safe for concurrent use.
//
// An error fails only the current image. To end the whole transfer, cancel its context.
type SyncDestination interface {
	ManifestStore

	// PlanTag returns a tag's current digest in the destination, and the digest that the tag should point at next. For
	// a new tag, current is empty. PlanTag returns ErrSkipTag to leave the tag unchanged, and fs.ErrNotExist if the
	// source lacks the tag.
	PlanTag(ctx context.Context, repo, tag string) (current, next digest.Digest, err error)

	// FetchBlobs obtains the blobs that a manifest references, and returns the digests of those that the source lacks.
	// An optional blob, such as a foreign layer, also counts as missing if the source refuses to serve it. FetchBlobs is
	// also called in a dry run, so that it can count the blobs.
	FetchBlobs(
		ctx context.Context, repo string, manifest digest.Digest, required, optional []oci.Descriptor,
	) (missing []digest.Digest, err error)

	// AcceptsSparseIndexes reports whether the repository accepts an index even if the source lacks some of its
	// manifests.
	AcceptsSparseIndexes(repo string) bool
}

// SyncOptions control a Sync. The zero value copies everything.
type SyncOptions struct {
	// Tags limits the transfer to the tags that match one of these patterns, such as v*.
	Tags []string
	// Platforms limits the manifests that are copied from an index to these platforms, such as linux/amd64.
	Platforms []string
	// Skipped is shared by transfers that have the same Platforms. It may be nil.
	Skipped *SkippedIndexes
	// InUse is called before a tag moves, if Platforms is set. It returns the entries of the next image that have to be
	// copied whatever Platforms says, because clients use those platforms of the current image. It may be nil.
	InUse func(ctx context.Context, repo, tag string, current, next digest.Digest) ([]digest.Digest, error)
	// DryRun prevents all calls of PushManifest.
	DryRun bool
	// Concurrency is how many images are copied at a time. The default is 8.
	Concurrency int
	// Unlimited lifts the limit of a million tags. That limit exists to protect against untrusted sources.
	Unlimited bool
	// OneSubject says that the referrers among the source's images all belong to one image. They then share that image's
	// limit of 20,000 manifests, instead of each having its own.
	OneSubject bool

	// Progress is called after each step, and Finished with each Outcome. Only one call runs at a time, and both may be
	// nil.
	Progress func(Result)
	Finished func(Outcome)
}

// Outcome reports that a selected image is done, or that a repository or a referrer has failed.
type Outcome struct {
	// Name has the same form as Failure.Image.
	Name string
	// Selected is set for the images that Result.Images counts.
	Selected bool
	// Err is nil on success.
	Err error
}

// Sync copies the images in all repositories of a source, and their referrers, to a destination that obtains blobs by
// itself. Images that fail are listed in the result, which counts no blobs or bytes. Sync returns an error if the
// repositories can't be listed, if they have more than a million tags and Unlimited isn't set, if a rate limit has
// postponed images, or if ctx ends.
func Sync(ctx context.Context, from ManifestSource, to SyncDestination, o SyncOptions) (Result, error) {
	var selection Selection
	for _, tags := range o.Tags {
		selection.Patterns = append(selection.Patterns, "**:"+tags)
	}

	c := &copier{
		from:       from,
		to:         syncer{SyncDestination: to, options: o},
		selection:  selection,
		platforms:  o.Platforms,
		skipped:    o.Skipped,
		dryRun:     o.DryRun,
		unlimited:  o.Unlimited,
		oneSubject: o.OneSubject,
		imageSlots: semaphore.NewWeighted(int64(cmp.Or(o.Concurrency, imagesAtOnce))),
		onProgress: o.Progress,
		onFinished: o.Finished,
	}
	return c.run(ctx)
}

// syncer is the strategy of Sync. It leaves each decision to the destination.
type syncer struct {
	SyncDestination
	options SyncOptions
}

func (syncer) begin(context.Context, *repository) error { return nil }

// copyTagged stores the manifest immediately, rather than waiting until its tag is set. That way, if a rate limit
// interrupts the transfer, the next transfer doesn't have to download the manifest again.
func (s syncer) copyTagged(ctx context.Context, w *walk, image Image) (tagChange, error) {
	current, next, err := s.PlanTag(ctx, w.destName, image.Tag)
	if isMissing(err) {
		return tagChange{}, missingManifest(image.Tag)
	}
	if err != nil {
		return tagChange{}, err
	}

	if err := w.copyManifest(ctx, next, 0); err != nil {
		return tagChange{}, err
	}

	change := tagChange{Tag: image.Tag, Digest: next, Replaces: current}
	return change, s.copyPlatformsInUse(ctx, w, change)
}

// copyPlatformsInUse keeps a moving tag complete for the platforms that aren't selected, but in use. It ignores a
// platform that the source lacks, which would otherwise hold the tag back for good.
func (s syncer) copyPlatformsInUse(ctx context.Context, w *walk, change tagChange) error {
	moves := change.Replaces != "" && change.Replaces != change.Digest
	if !moves || len(w.platforms) == 0 || s.options.InUse == nil {
		return nil
	}

	entries, err := s.options.InUse(ctx, w.destName, change.Tag, change.Replaces, change.Digest)
	if err != nil {
		return err
	}

	for _, entry := range entries {
		if err := w.copyManifest(ctx, entry, 1); err != nil && !isMissing(err) {
			return err
		}
	}
	return nil
}

func (s syncer) addBlobs(
	ctx context.Context, r *repository, m manifest, required, optional []oci.Descriptor,
) (map[digest.Digest]error, error) {
	digests, err := s.FetchBlobs(ctx, r.destName, m.digest, required, optional)
	if err != nil {
		return nil, err
	}

	missing := make(map[digest.Digest]error)
	for _, d := range digests {
		missing[d] = missingLayer(d)
	}
	return missing, nil
}

func (s syncer) acceptSparse(r *repository, _ manifest, _ map[digest.Digest]bool) (bool, error) {
	return s.AcceptsSparseIndexes(r.destName), nil
}
