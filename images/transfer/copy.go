package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"pier/internal/model"
	"pier/internal/oci"
)

// These limit how many repositories, images and blobs one transfer copies at a time.
const (
	reposAtOnce  = 8
	imagesAtOnce = 8
	blobsAtOnce  = 8
)

const (
	// maxImages bounds the number of images in one transfer.
	maxImages = 1_000_000
	// maxFailures bounds the length of each list in a Result.
	maxFailures = 1000
)

// ManifestStore is the part of a destination that receives manifests and tags.
type ManifestStore interface {
	// HasManifest reports whether the repository has the manifest, undamaged.
	HasManifest(ctx context.Context, repo string, d digest.Digest) (bool, error)
	// PushManifest stores a manifest, and points m.Tag at it if m.Tag is set.
	PushManifest(ctx context.Context, repo string, m model.ManifestPush) error
}

// Destination receives the images of a Copy. *client.Client implements it. A Destination must be safe for concurrent
// use.
//
// If an error has a StatusCode method that returns a 4xx status other than 401, only the current image fails. Any other
// error ends the transfer.
type Destination interface {
	ManifestStore
	blobStore
	// Tags lists the tags of a repository, newest first. The list is empty if the repository doesn't exist.
	Tags(ctx context.Context, repo string) ([]model.Tag, error)
}

// blobStore is the part of a destination that receives blobs.
type blobStore interface {
	// HasBlob reports whether the repository has the blob.
	HasBlob(ctx context.Context, repo string, d digest.Digest) (bool, error)
	// MountBlob links a blob from another repository, and reports whether that was possible.
	MountBlob(ctx context.Context, repo, from string, d digest.Digest) (bool, error)
	// PushBlob stores a blob if its bytes match the digest. It calls open once for each attempt.
	PushBlob(ctx context.Context, repo string, b model.Blob, open func() (io.ReadCloser, error)) error
}

// ContentReader reads content by digest. A Destination implements it if its content can be read back.
type ContentReader interface {
	// ReadManifest returns a manifest without counting that as a pull.
	ReadManifest(ctx context.Context, repo string, d digest.Digest) (mediaType string, body []byte, err error)
	PullBlob(ctx context.Context, repo string, d digest.Digest) (io.ReadCloser, int64, error)
}

// Options control a Copy.
type Options struct {
	Selection
	// DryRun counts what would be copied, without changing the destination.
	DryRun bool
	// Replace moves a tag even if it points at a newer image in the destination.
	Replace bool
	// ByCreation dates each tag by the creation time of its image, instead of by its push time in the source.
	ByCreation bool
	// Restore says that the source is a backup, so that retention spares the copied tags for the undo period.
	Restore bool
	// Thorough checks every manifest and blob on both sides, even if the destination already has the image.
	Thorough bool
	// SkipUntagged leaves out the untagged images that the selection doesn't name, and notes how many there are.
	SkipUntagged bool
	// Partial says which incomplete multi-platform images are accepted.
	Partial PartialImages
	// Holders returns destination repositories from which a blob might be mounted. It may be nil.
	Holders func(digest.Digest) []string
	// Progress is called after each step, by one goroutine at a time. It may be nil.
	Progress func(Result)
	// Approve gets the destination's names of the selected repositories before anything is copied. Its error ends the
	// transfer. It may be nil.
	Approve func(repos []string) error

	// mayBorrow reports whether a blob that a bundle omits may be mounted from one repository into another.
	mayBorrow func(ctx context.Context, from, to string) bool

	onCopied func(repo string) error // see copier.onCopied
}

// Result counts what a transfer has done so far.
type Result struct {
	Repositories int `json:"repositories"`
	// Names lists those repositories by their names in the destination.
	Names []string `json:"-"`
	// Images counts the selected tags, plus the untagged manifests that the source lists. Begun and Done count how many
	// of them have been started and finished.
	Images int `json:"-"`
	Begun  int `json:"-"`
	Done   int `json:"-"`
	// AddedTags names up to 1,000 of the added tags, as REPOSITORY:TAG.
	AddedTags []string `json:"added_tags,omitempty"`
	// MovedTags names the first of the moved tags with their previous images, as REPOSITORY:TAG@DIGEST.
	MovedTags []string `json:"moved_tags,omitempty"`
	// Added, Moved and Unchanged count tags.
	Added     int `json:"added"`
	Moved     int `json:"moved"`
	Unchanged int `json:"unchanged"`
	// Referrers counts the referrers that were new to the destination.
	Referrers int `json:"referrers"`
	// Untagged counts the images that are kept for their digests. UntaggedImages lists up to 1,000 of them, by their
	// names in the destination.
	Untagged       int      `json:"untagged"`
	UntaggedImages []string `json:"untagged_images,omitempty"`
	// Blobs and Bytes count the blobs that were sent, and their total size.
	Blobs int64 `json:"blobs"`
	Bytes int64 `json:"bytes"`
	// Expected is the size in bytes of the blobs that were sent or are being sent.
	Expected int64 `json:"-"`

	Omissions
}

// Omissions lists what a transfer has left out.
type Omissions struct {
	// Failed counts the images and repositories that could not be copied. Failures lists up to 1,000 of them.
	Failed   int       `json:"failed"`
	Failures []Failure `json:"failures,omitempty"`
	// Notes lists up to 1,000 omissions that aren't failures, and MoreNotes counts the rest.
	Notes     []Note `json:"notes,omitempty"`
	MoreNotes int    `json:"more_notes,omitempty"`
	// Error is set by commands to say why a transfer has ended early, in which case more may be missing.
	Error string `json:"error,omitempty"`
}

// Note describes content that was left out on purpose, or that the source doesn't have or doesn't reveal.
type Note struct {
	// Image has the same form as Failure.Image. It is empty if the note is about the whole source.
	Image string `json:"image,omitempty"`
	Text  string `json:"text"`
}

// Fraction estimates how much of the work is done, from 0 to 1.
func (r Result) Fraction() float64 {
	sent := min(float64(r.Bytes)/float64(max(r.Expected, 1)), 1)
	partlyDone := float64(r.Begun-r.Done) * sent

	return (float64(r.Done) + partlyDone) / float64(max(r.Images, 1))
}

// Failure describes something that could not be copied.
type Failure struct {
	// Image is the name in the source: REPOSITORY:TAG, REPOSITORY@DIGEST, or only REPOSITORY.
	Image  string `json:"image"`
	Reason string `json:"reason"`
	Err    error  `json:"-"`
}

// strategy holds the steps in which Copy, Sync and a Replicator differ. Everything else, from the selection of tags to
// the walk through an image, is the same for all.
type strategy interface {
	ManifestStore
	// begin is called before the images of a repository are copied.
	begin(ctx context.Context, r *repository) error
	// copyTagged decides whether a tag may be set, and copies the tag's image with w.
	copyTagged(ctx context.Context, w *walk, image Image) (tagChange, error)
	// addBlobs adds blobs of the manifest m to the repository. The missing map holds an error for each blob that the
	// source lacks, and err reports any other failure. An optional blob also counts as missing if the source refuses to
	// serve it.
	addBlobs(
		ctx context.Context, r *repository, m manifest, required, optional []oci.Descriptor,
	) (missing map[digest.Digest]error, err error)
	// acceptSparse reports whether an index may be pushed although some of its manifests are missing.
	acceptSparse(r *repository, index manifest, missing map[digest.Digest]bool) (bool, error)
}

// referrerIndexer is implemented by a strategy whose destination may need to be told about referrers.
type referrerIndexer interface {
	// indexReferrers is called with the referrers of a subject that the destination now has.
	indexReferrers(ctx context.Context, r *repository, subject digest.Digest, referrers []digest.Digest) error
}

// copier holds the state of one transfer.
type copier struct {
	from         ManifestSource
	to           strategy
	stored       ContentReader // If this is set, it reads what the destination has, to spare the source's rate limit.
	selection    Selection
	scope        *scope
	platforms    []string // If this is empty, all platforms are copied.
	dryRun       bool
	isBundle     bool
	skipUntagged bool
	partial      PartialImages
	unlimited    bool // If this is set, maxImages doesn't apply.
	imageSlots   *semaphore.Weighted

	// If oneSubject is set, the walks of all listed referrers count their manifests together, in visitedByReferrers.
	oneSubject         bool
	visitedByReferrers atomic.Int64

	matchedPlatforms sync.Map        // set of the selected platforms that some index lists
	skipped          *SkippedIndexes // This may be nil.
	hasSkippedIndex  atomic.Bool

	// Both callbacks may be nil, and are called with mu held.
	onProgress func(Result)
	approve    func(repos []string) error // see Options.Approve
	onFinished func(Outcome)

	// onCopied is called when all work in a repository has ended, and may be nil. An error ends the transfer.
	onCopied func(repo string) error

	stop  context.CancelCauseFunc
	limit rateLimit

	mu         sync.Mutex
	result     Result
	withoutAPI []string // the repositories in which no referrers API was found
}

// Copy copies the selected images and their referrers. Images that fail are listed in the result. Copy returns an error
// if the selection is invalid or matches nothing, or if the transfer ends early, for example with ErrSourceDown.
func Copy(ctx context.Context, from Source, to Destination, o Options) (Result, error) {
	if err := o.Check(); err != nil {
		return Result{}, err
	}

	_, isBundle := from.(*bundle)
	p := &pusher{blobSender: newBlobSender(from, to, o), to: to}
	c := &copier{
		from:         from,
		to:           p,
		selection:    o.Selection,
		dryRun:       o.DryRun,
		isBundle:     isBundle,
		skipUntagged: o.SkipUntagged,
		partial:      o.Partial,
		unlimited:    isBundle, // A bundle also lists referrers, which its export didn't count towards maxImages.
		imageSlots:   semaphore.NewWeighted(imagesAtOnce),
		approve:      o.Approve,
		onProgress:   o.Progress,
		onCopied:     o.onCopied,
	}

	if source, isRegistry := from.(*registry); isRegistry {
		c.stored, _ = to.(ContentReader)
		if o.DryRun && source.listing != nil {
			c.to = forecaster{p, source}
			c.note("", forecastNote)
		}
	}

	result, err := c.run(ctx)
	if isRateLimit(err) {
		return result, fmt.Errorf("%w; %w", err, ErrSourceDown)
	}
	if err != nil {
		return result, err
	}

	// An incremental bundle is empty if nothing has changed since its predecessor.
	if result.Repositories == 0 && result.Failed == 0 && !isBundle {
		return result, errNoMatch
	}
	return result, nil
}

// run carries out the transfer. It lists all images before it copies any, so that the progress has a total.
func (c *copier) run(ctx context.Context) (Result, error) {
	ctx, c.stop = context.WithCancelCause(ctx)
	defer c.stop(nil)

	repos, err := c.list(ctx)
	if err != nil {
		return c.result, err
	}

	if c.approve != nil {
		if err := c.approve(c.result.Names); err != nil {
			return c.result, err
		}
	}

	eachRepository(ctx, repos, func(r *repository) {
		r.copyAll(ctx)
		r.release(ctx)
	})

	c.noteMissingAPI()

	limitErr := c.reportPostponed(ctx)
	if limitErr == nil {
		c.reportUnmatchedPlatforms(ctx)
	}

	slices.Sort(c.result.UntaggedImages)
	slices.SortFunc(c.result.Notes, func(a, b Note) int { return strings.Compare(a.Image, b.Image) })
	slices.SortFunc(c.result.Failures, func(a, b Failure) int { return strings.Compare(a.Image, b.Image) })
	return c.result, cmp.Or(context.Cause(ctx), limitErr)
}

// eachRepository calls do for several repositories at a time, until all are done or ctx ends.
func eachRepository(ctx context.Context, repos []*repository, do func(*repository)) {
	var group errgroup.Group
	group.SetLimit(reposAtOnce)

	for _, r := range repos {
		if ctx.Err() != nil {
			break
		}
		group.Go(func() error {
			do(r)
			return nil
		})
	}

	_ = group.Wait()
}

// list returns the selected repositories, each with its selected images.
func (c *copier) list(ctx context.Context) ([]*repository, error) {
	names, err := c.candidates(ctx)
	if err != nil {
		return nil, err
	}

	pinned := c.selection.pinned()

	var repos []*repository
	for _, name := range names {
		if patterns := c.selection.tagPatterns(name); len(patterns) > 0 {
			repos = append(repos, &repository{copier: c, name: name, tagPatterns: patterns, pinned: pinned[name]})
		} else if pinned[name] != nil {
			c.note(name, "the listed digests were left out, because no pattern selects this repository")
		}
	}

	eachRepository(ctx, repos, func(r *repository) {
		err := r.list(ctx)

		// A catalog also lists repositories without tags, for which distribution responds with 404.
		isEmpty := isMissing(err) || (err == nil && r.imageCount() == 0)
		if isEmpty && !c.requires(r.name) {
			r.noteWithoutImages()
			return
		}
		if isMissing(err) {
			err = absentError{missingError("this repository")}
		}

		if err != nil {
			r.finish(ctx, Outcome{Name: fmt.Sprintf("%.255s", cmp.Or(r.name, "(unnamed)")), Err: err})
		}
	})

	return repos, context.Cause(ctx)
}

// requires reports whether it is a failure if a selected repository has no images.
func (c *copier) requires(repo string) bool {
	if c.scope != nil {
		return slices.Contains(c.scope.required, repo)
	}
	return c.selection.names() != nil
}

// candidates returns the sorted names of the repositories that may be selected.
func (c *copier) candidates(ctx context.Context) ([]string, error) {
	if c.scope != nil {
		return slices.Compact(slices.Sorted(slices.Values(c.scope.repos))), nil
	}

	names := c.selection.names()
	if names == nil {
		var err error
		names, err = c.from.Repositories(ctx)
		if err != nil {
			return nil, err
		}
	}

	names = slices.AppendSeq(slices.Clone(names), maps.Keys(c.selection.pinned()))
	return slices.Compact(slices.Sorted(slices.Values(names))), nil
}

// update changes the result, and reports the progress.
func (c *copier) update(change func(*Result)) {
	c.mu.Lock()
	defer c.mu.Unlock()

	change(&c.result)
	if c.onProgress != nil {
		c.onProgress(c.result)
	}
}

// record adds an outcome to the result, unless the transfer has already ended. A fatalError ends the transfer.
func (c *copier) record(ctx context.Context, outcome Outcome) {
	if fatal, ok := errors.AsType[fatalError](outcome.Err); ok {
		c.stop(fatal.error)
	}
	if ctx.Err() != nil {
		return
	}

	c.update(func(r *Result) {
		if outcome.Err != nil {
			r.addFailure(outcome.Name, outcome.Err)
		}
		if c.onFinished != nil {
			c.onFinished(outcome)
		}
	})
}

// note adds a note to the result, unless the result already has it.
func (c *copier) note(image, text string) {
	note := Note{Image: image, Text: text}

	c.update(func(r *Result) {
		switch {
		case slices.Contains(r.Notes, note):
		case len(r.Notes) < maxFailures || image == "":
			r.Notes = append(r.Notes, note)
		default:
			r.MoreNotes++
		}
	})
}

func (r *Result) addFailure(image string, err error) {
	r.Failed++
	if len(r.Failures) < maxFailures {
		r.Failures = append(r.Failures, Failure{Image: image, Reason: fmt.Sprintf("%.500s", err), Err: err})
	}
}
