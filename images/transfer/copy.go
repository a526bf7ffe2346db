package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"pier/internal/model"
)

const (
	// These are how many repositories, images and blobs are copied at a time.
	reposAtOnce, imagesAtOnce, blobsAtOnce = 8, 8, 8
	// maxImages bounds the images of one copy, and maxFailures the failures that its result lists.
	maxImages, maxFailures = 1_000_000, 1000
)

// Destination takes images. It is safe for concurrent use. An error with a method StatusCode that returns 400, or 402
// to 499, concerns one image. Other errors end the copy. *client.Client is a Destination.
type Destination interface {
	// Tags lists the tags of a repository, the newest first. A repository that doesn't exist has none.
	Tags(ctx context.Context, repo string) ([]model.Tag, error)
	HasBlob(ctx context.Context, repo string, d digest.Digest) (bool, error)
	// MountBlob adds a blob of another repository, and reports whether that was possible.
	MountBlob(ctx context.Context, repo, from string, d digest.Digest) (bool, error)
	// PushBlob stores a blob if its bytes match the digest. It calls open for each try.
	PushBlob(ctx context.Context, repo string, b model.Blob, open func() (io.ReadCloser, error)) error
	// HasManifest reports whether the repository has an undamaged manifest.
	HasManifest(ctx context.Context, repo string, d digest.Digest) (bool, error)
	PushManifest(ctx context.Context, repo string, m model.ManifestPush) error
}

// Options control a Copy.
type Options struct {
	Selection
	// DryRun reads and counts, and changes nothing.
	DryRun bool
	// Replace moves a tag also if the destination has a newer image there.
	Replace bool
	// ByCreation gives tags the time at which their image was created, instead of their time in the source.
	ByCreation bool
	// Thorough looks for each manifest and blob of an image on both sides, also if the destination has the image.
	Thorough bool
	// Holders returns repositories of the destination that may have a blob. It may be nil.
	Holders func(digest.Digest) []string
	// Progress is called after each step, by one goroutine at a time. It may be nil.
	Progress func(Result)
}

// Result counts what a Copy has done so far.
type Result struct {
	Repositories int `json:"repositories"`
	// Images counts the selected tags, and the manifests that the source lists without a tag. Begun and Done count those
	// that were started and finished.
	Images int `json:"-"`
	Begun  int `json:"-"`
	Done   int `json:"-"`
	// Added, Moved and Unchanged count tags. Referrers counts those that the destination lacked.
	Added     int `json:"added"`
	Moved     int `json:"moved"`
	Unchanged int `json:"unchanged"`
	Referrers int `json:"referrers"`
	// Blobs and Bytes count what was sent. Expected is the size of the blobs that were found to be missing.
	Blobs    int64 `json:"blobs"`
	Bytes    int64 `json:"bytes"`
	Expected int64 `json:"-"`
	// Failed counts the images and repositories that could not be copied. Failures has at most 1,000 of them.
	Failed   int       `json:"failed"`
	Failures []Failure `json:"failures,omitempty"`
}

// Fraction estimates how much of the work is done, from 0 to 1.
func (r Result) Fraction() float64 {
	running := float64(r.Begun-r.Done) * min(float64(r.Bytes)/float64(max(r.Expected, 1)), 1)
	return (float64(r.Done) + running) / float64(max(r.Images, 1))
}

// Failure names an image that could not be copied, by its name in the source.
type Failure struct {
	Image  string `json:"image"`
	Reason string `json:"reason"`
	Err    error  `json:"-"`
}

// fatalError ends a copy, because all further images would fail too.
type fatalError struct{ error }

func (e fatalError) Unwrap() error { return e.error }

// statusOf returns the HTTP status of a destination's refusal, or 0.
func statusOf(err error) int {
	var refusal interface{ StatusCode() int }
	if errors.As(err, &refusal) {
		return refusal.StatusCode()
	}
	return 0
}

// classify makes an error of the cluster fatal, unless it concerns one image.
func classify(err error) error {
	if status := statusOf(err); err == nil || status/100 == 4 && status != http.StatusUnauthorized {
		return err
	}
	return fatalError{err}
}

// copier is one call of Copy.
type copier struct {
	Options
	from Source
	to   Destination
	stop context.CancelCauseFunc

	images, blobs *semaphore.Weighted
	holder        memo[string] // a repository of the destination that has the blob, or "" after a failure

	mu     sync.Mutex
	result Result
}

// Copy copies the selected images with their referrers. Images that fail are in the result. An error says that the copy
// ended early, or that nothing is selected.
func Copy(ctx context.Context, from Source, to Destination, o Options) (Result, error) {
	if err := o.Check(); err != nil {
		return Result{}, err
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	c := &copier{
		Options: o, from: from, to: to, stop: stop,
		images: semaphore.NewWeighted(imagesAtOnce), blobs: semaphore.NewWeighted(blobsAtOnce),
	}
	repos, err := c.list(ctx)
	if err != nil {
		return c.result, err
	}
	each(ctx, repos, func(r *repository) { r.copyAll(ctx) })
	slices.SortFunc(c.result.Failures, func(a, b Failure) int { return strings.Compare(a.Image, b.Image) })
	return c.result, context.Cause(ctx)
}

func each(ctx context.Context, repos []*repository, do func(*repository)) {
	var group errgroup.Group
	group.SetLimit(reposAtOnce)
	for _, r := range repos {
		if ctx.Err() == nil {
			group.Go(func() error { do(r); return nil })
		}
	}
	_ = group.Wait()
}

// list returns the selected repositories with their images. It runs first, so that the progress has a total.
func (c *copier) list(ctx context.Context) (repos []*repository, err error) {
	names := c.names()
	named := names != nil
	if !named {
		if names, err = c.from.Repositories(ctx); err != nil {
			return nil, err
		}
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		if patterns := c.tagPatterns(name); len(patterns) > 0 {
			repos = append(repos, &repository{copier: c, name: name, patterns: patterns})
		}
	}
	each(ctx, repos, func(r *repository) {
		err := r.list(ctx)
		if isMissing(err) {
			if err = missingError("this repository"); !named {
				return // a catalog also has repositories without tags
			}
		}
		c.fail(ctx, fmt.Sprintf("%.255s", cmp.Or(r.name, "layout")), err)
	})
	if _, isBundle := c.from.(*bundle); ctx.Err() == nil && c.result.Images+c.result.Failed == 0 && !isBundle {
		return nil, errors.New("the source has no images that match")
	}
	return repos, context.Cause(ctx)
}

func (c *copier) update(change func(*Result)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if change(&c.result); c.Progress != nil {
		c.Progress(c.result)
	}
}

// fail records the failure of an image, unless err is nil or the copy has ended.
func (c *copier) fail(ctx context.Context, image string, err error) {
	if fatal, ok := errors.AsType[fatalError](err); ok {
		c.stop(fatal.error)
	}
	if err == nil || ctx.Err() != nil {
		return
	}
	c.update(func(r *Result) {
		if r.Failed++; len(r.Failures) < maxFailures {
			r.Failures = append(r.Failures, Failure{Image: image, Reason: fmt.Sprintf("%.500s", err), Err: err})
		}
	})
}
