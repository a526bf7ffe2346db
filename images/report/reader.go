package report

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/cache"
	"pier/internal/limits"
	"pier/internal/model"
	"pier/internal/oci"
)

const (
	// maxParsers is how many documents are parsed concurrently. Each may take several times MaxSize in memory.
	maxParsers = 2
	// maxQueued is how many documents may wait to be parsed in the background. If the queue is full, a document is
	// dropped, and is queued the next time that it is requested.
	maxQueued = 1024
	// readTimeout limits how long it may take to read a document, which may come from another node.
	readTimeout = 20 * time.Second
	// headerCacheSize is how many bytes the cached headers may take, and headerSize is the size of one without its texts.
	headerCacheSize = 16 << 20
	headerSize      = 400
)

// ErrPending means that a document hasn't been parsed yet, or that its blob can't be read now. A later call may
// succeed.
var ErrPending = errors.New("the document has not been read yet")

// errNotStored means that the repository lacks the blob of a document.
var errNotStored = fmt.Errorf("%w: the repository doesn't have its file", ErrPending)

// Reader finds, parses and caches the documents that are attached to images. Callers must check the client's pull
// permission themselves. A Reader is safe for concurrent use.
type Reader struct {
	state       *fsm.State
	inspector   *inspect.Reader
	open        func(context.Context, model.Blob) (io.ReadCloser, error)
	cache       cache.Sized[cacheKey, parsed]
	parserSlots chan struct{}
	queue       chan source
	// headers holds reports without their entries. That is enough to tell that a report has been replaced, so that
	// replaced reports needn't stay in the cache.
	headers cache.Sized[digest.Digest, *Report]
}

// source is a blob to parse.
type source struct {
	blob  model.Blob
	chart bool
}

func (s source) key() cacheKey {
	return cacheKey{digest: s.blob.Digest, chart: s.chart}
}

// parse parses the content of the blob, either as a Helm chart or as a JSON document.
func (s source) parse(data []byte) (*Report, error) {
	if s.chart {
		return ParseChart(data)
	}
	return Parse(data)
}

// NewReader returns a Reader that calls open to read blobs. Call Run to enable parsing in the background.
func NewReader(
	state *fsm.State, inspector *inspect.Reader, open func(context.Context, model.Blob) (io.ReadCloser, error),
) *Reader {
	return &Reader{
		state:       state,
		inspector:   inspector,
		open:        open,
		cache:       cache.NewSized[cacheKey, parsed](limits.CacheSize(cacheSize)),
		headers:     cache.NewSized[digest.Digest, *Report](limits.CacheSize(headerCacheSize)),
		parserSlots: make(chan struct{}, maxParsers),
		queue:       make(chan source, maxQueued),
	}
}

// Run parses queued documents in the background until ctx ends. A document is queued when its caller doesn't wait for
// it. Run always returns nil.
func (r *Reader) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case s := <-r.queue:
			_, _ = r.load(ctx, s) // The next caller gets the result from the cache, or queues the document again.
		}
	}
}

// Read returns the parsed document in a layer. If ctx ends first, it queues the document for Run. It returns ErrPending
// if the document isn't available yet, ErrFormat if its format is unknown, and ErrInvalid if it is malformed.
func (r *Reader) Read(ctx context.Context, repo oci.Repo, layer oci.Descriptor) (*Report, error) {
	// Check the repository before the cache, because a manifest can name a blob that belongs to another repository.
	blob, err := r.state.Blob(repo, layer.Digest)
	if errors.Is(err, fsm.ErrBlobUnknown) {
		return nil, errNotStored
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrPending, err)
	}
	if blob.Size > MaxSize {
		return nil, errTooLarge
	}

	src := source{blob: blob, chart: layer.MediaType == ChartType}
	if result, ok := r.cache.Get(src.key()); ok {
		return result.report, result.err
	}

	// What has been read so far is cached, so the next inspection gets further.
	inspection := r.inspector.Inspect(ctx, repo)
	if err := inspection.ChargeBlob(blob.Size); err != nil {
		if errors.Is(err, inspect.ErrLate) && !inspection.IsExceeded() {
			r.enqueue(src)
		}
		return nil, fmt.Errorf("%w: %w", ErrPending, err)
	}

	report, err := r.load(ctx, src)
	if errors.Is(err, ErrPending) && ctx.Err() != nil {
		r.enqueue(src)
	}
	return report, err
}

// enqueue leaves a document to Run, unless the queue is full.
func (r *Reader) enqueue(src source) {
	select {
	case r.queue <- src:
	default:
	}
}

// load returns a document from the cache, or else parses and caches it. It returns ErrPending once ctx has ended.
func (r *Reader) load(ctx context.Context, src source) (*Report, error) {
	if ctx.Err() != nil {
		return nil, ErrPending
	}

	select {
	case <-ctx.Done():
		return nil, ErrPending
	case r.parserSlots <- struct{}{}:
		defer func() { <-r.parserSlots }()
	}

	// Another caller may have parsed the document while this one waited for a slot.
	if result, ok := r.cache.Get(src.key()); ok {
		return result.report, result.err
	}

	data, err := r.content(ctx, src.blob)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrPending, err)
	}

	var result parsed
	result.report, result.err = src.parse(data)
	if result.size() > cacheSize/4 {
		result = parsed{err: errTooMany} // A report of this size would evict too many others from the cache.
	}

	if report := result.report; report != nil && !src.chart {
		header := report.header()
		r.headers.Add(src.blob.Digest, header, headerSize+len(header.ToolName)+len(header.Name))
	}

	// A report that is larger than the cache must still be kept, or a caller that doesn't wait would never get it.
	r.cache.Add(src.key(), result, min(result.size(), limits.CacheSize(cacheSize)))
	return result.report, result.err
}

// mayReopen reports whether the document has a VEX statement that keeps a finding open.
func (r *Report) mayReopen() bool {
	return r.reopens || slices.ContainsFunc(r.Statements, func(s Statement) bool { return !s.Status.Dismisses() })
}

// header returns the report without its entries.
func (r *Report) header() *Report {
	return &Report{
		Kind:      r.Kind,
		ToolName:  r.ToolName,
		Name:      r.Name,
		Failed:    r.Failed,
		OfSource:  r.OfSource,
		Timestamp: r.Timestamp,
		reopens:   r.mayReopen(),
	}
}

// content reads a whole blob. It verifies the digest, so that the result of parsing a damaged replica is never cached.
func (r *Reader) content(ctx context.Context, blob model.Blob) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()

	reader, err := r.open(ctx, blob)
	if err != nil {
		return nil, err
	}
	defer func() { _ = reader.Close() }()

	data := make([]byte, blob.Size)
	if _, err := io.ReadFull(reader, data); err != nil {
		return nil, err
	}

	if blob.Digest.Algorithm().FromBytes(data) != blob.Digest {
		return nil, oci.ErrDigestInvalid
	}
	return data, nil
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
