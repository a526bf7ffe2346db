package report

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/limits"
	"pier/internal/model"
	"pier/internal/oci"
)

// maxQueued is how many documents may wait to be parsed in the background. If the queue is full, a document is dropped,
// and is queued the next time that it is requested.
const maxQueued = 1024

// ErrPending means that a document hasn't been parsed yet, or that its blob can't be read now. A later call may
// succeed.
var ErrPending = errors.New("the document has not been read yet")

// errNotStored means that the repository lacks the blob of a document.
var errNotStored = fmt.Errorf("%w: the repository doesn't have its file", ErrPending)

// Reader finds, parses and caches the documents that are attached to images. Callers must check the client's pull
// permission themselves. A Reader is safe for concurrent use.
//
// A method that returns findings or packages also returns a function done, and holds a turn of the Budget until that is
// called. Copy what you need and call done promptly: before you wait for anything, write to a client, or use the Reader
// again.
type Reader struct {
	state     *fsm.State
	inspector *inspect.Reader
	open      func(context.Context, model.Blob) (io.ReadCloser, error)
	budget    *Budget
	cache     reportCache
	queue     chan source
}

// NewReader returns a Reader that calls open to read blobs, and whose Budget suits the node's resources. Call Run to
// enable parsing in the background.
func NewReader(
	state *fsm.State, inspector *inspect.Reader, open func(context.Context, model.Blob) (io.ReadCloser, error),
	resources limits.Resources,
) *Reader {
	return &Reader{
		state:     state,
		inspector: inspector,
		open:      open,
		budget:    newBudget(resources),
		cache:     newReportCache(),
		queue:     make(chan source, maxQueued),
	}
}

// Budget returns the Reader's budget, for metrics.
func (r *Reader) Budget() *Budget { return r.budget }

// Run parses queued documents in the background until ctx ends. A document is queued when its caller doesn't wait for
// it. Run always returns nil.
func (r *Reader) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case src := <-r.queue:
			r.parseQueued(ctx, src)
		}
	}
}

// parseQueued ignores errors. The next caller gets the result from the cache, or queues the document again.
func (r *Reader) parseQueued(ctx context.Context, src source) {
	if _, isCached := r.cache.whole.Get(src.key()); isCached {
		return
	}

	background := &reading{Reader: r, request: ctx, largeWait: ctx, patience: math.MaxInt64}
	if background.checkReachable(src) == nil {
		background.parseInTurn(src)
	}
}

// enqueue leaves a document to Run, unless the queue is full.
func (r *Reader) enqueue(src source) {
	select {
	case r.queue <- src:
	default:
	}
}

// Header returns the document in a layer, without its findings, packages and statements, and without the files of a
// chart. If the blob doesn't arrive in time, it queues the document for Run. It returns ErrPending if the document
// isn't available yet, ErrFormat if its format is unknown, and ErrInvalid if it is malformed.
func (r *Reader) Header(ctx context.Context, repo oci.Repo, layer oci.Descriptor) (*Report, error) {
	return r.newReading(ctx, repo).readHeader(layer)
}

// NamesOtherImage reports whether the document in a layer is known to be about another image than the given manifest.
func (r *Reader) NamesOtherImage(ctx context.Context, repo oci.Repo, layer oci.Descriptor, subject digest.Digest) bool {
	call := r.newReading(ctx, repo)

	header, err := call.readHeader(layer)
	if err != nil {
		return false
	}

	isOther, err := call.namesOtherImage(header, subject)
	return isOther && err == nil
}

// SayTheSame reports whether the documents in two layers are of the same kind, and have the same findings. SBOMs must
// also list the same packages. The result is false if one of the documents can't be read.
func (r *Reader) SayTheSame(ctx context.Context, repo oci.Repo, a, b oci.Descriptor) bool {
	call := r.newReading(ctx, repo)

	var documents []*Attached
	for _, layer := range []oci.Descriptor{a, b} {
		header, err := call.readHeader(layer)
		if err != nil {
			return false
		}
		documents = append(documents, &Attached{Report: new(*header)})
	}

	first, second := documents[0], documents[1]
	if first.Kind != second.Kind {
		return false
	}

	loaded := call.load(documents, first.Kind == KindSBOM)
	defer loaded.done()

	hasSamePackages := slices.Equal(first.Packages, second.Packages)
	return len(loaded.failed) == 0 && hasSamePackages && first.HasSameFindings(second.Report)
}

// MarkDocuments adds the blobs of the reports, SBOMs and attestations of an image and its platforms to a set. If there
// may be more, it adds those that it has found, and returns an error.
func (r *Reader) MarkDocuments(repo oci.Repo, image digest.Digest, blobs map[digest.Digest]bool) error {
	attachments, firstErr := r.inspector.Inspect(context.Background(), repo).Attachments(image)

	for _, a := range attachments {
		if !mayHoldDocuments(a) {
			continue
		}

		parts, _, err := r.state.ReferencesOf(repo, a.Digest)
		if !errors.Is(err, fsm.ErrManifestUnknown) {
			firstErr = cmp.Or(firstErr, err)
		}
		for _, d := range parts {
			blobs[d] = true
		}
	}
	return firstErr
}
