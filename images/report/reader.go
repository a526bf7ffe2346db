package report

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/cache"
	"pier/internal/model"
)

const (
	// maxParsers is how many documents are parsed at a time. Each may take several times MaxSize in memory.
	maxParsers = 2
	// maxQueued is how many documents may wait for Run. Further ones are queued again when a list next needs them.
	maxQueued = 1024
	// readTimeout is how long reading a document from another node may take.
	readTimeout = 20 * time.Second
)

// ErrPending says that a document isn't parsed yet, or that its blob can't be read now.
var ErrPending = errors.New("the document is not read yet")

// Reader finds and reads the documents of images. Its callers check the right to pull. It is safe for concurrent use.
type Reader struct {
	state       *fsm.State
	inspector   *inspect.Reader
	open        func(context.Context, model.Blob) (io.ReadCloser, error)
	cache       *cache.LRU[cacheKey, parsed]
	parserSlots chan struct{}
	queue       chan source
}

// source is a blob to parse.
type source struct {
	blob  model.Blob
	chart bool
}

func (s source) key() cacheKey { return cacheKey{s.blob.Digest, s.chart} }

// NewReader returns a Reader that opens blobs with open.
func NewReader(state *fsm.State, open func(context.Context, model.Blob) (io.ReadCloser, error)) *Reader {
	return &Reader{
		state:       state,
		inspector:   inspect.NewReader(state, open),
		open:        open,
		cache:       cache.New[cacheKey, parsed](cacheSize),
		parserSlots: make(chan struct{}, maxParsers),
		queue:       make(chan source, maxQueued),
	}
}

// Run parses the documents that callers didn't wait for, until ctx ends. It returns nil.
func (r *Reader) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case s := <-r.queue:
			_, _ = r.load(ctx, s) // the next caller gets the result from the cache, or queues the document again
		}
	}
}

// Read returns the document in a layer of a repository. If ctx ends first, it leaves the document to Run. The errors
// are ErrFormat, ErrInvalid and ErrPending.
func (r *Reader) Read(ctx context.Context, repo fsm.Repo, layer fsm.Descriptor) (*Report, error) {
	blob, err := r.state.Blob(repo, layer.Digest) // a manifest can name a blob of another repository
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrPending, err)
	}
	if blob.Size > MaxSize {
		return nil, errTooLarge
	}
	s := source{blob, layer.MediaType == ChartType}
	report, err := r.load(ctx, s)
	if errors.Is(err, ErrPending) && ctx.Err() != nil {
		select {
		case r.queue <- s:
		default:
		}
	}
	return report, err
}

// load returns a document from the cache, or else parses it unless ctx has ended.
func (r *Reader) load(ctx context.Context, s source) (*Report, error) {
	if result, ok := r.cache.Get(s.key()); ok {
		return result.report, result.err
	}
	if ctx.Err() != nil {
		return nil, ErrPending
	}
	select {
	case <-ctx.Done():
		return nil, ErrPending
	case r.parserSlots <- struct{}{}:
		defer func() { <-r.parserSlots }()
	}
	result, ok := r.cache.Get(s.key()) // another caller may have parsed it meanwhile
	if ok {
		return result.report, result.err
	}
	data, err := r.content(ctx, s.blob)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrPending, err)
	}
	if s.chart {
		result.report, result.err = ParseChart(data)
	} else {
		result.report, result.err = Parse(data)
	}
	if result.size() > cacheSize/4 { // it would push all others out of the cache
		result = parsed{err: errTooMany}
	}
	r.cache.Add(s.key(), result, result.size())
	return result.report, result.err
}

func (r *Reader) content(ctx context.Context, blob model.Blob) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	from, err := r.open(ctx, blob)
	if err != nil {
		return nil, err
	}
	defer func() { _ = from.Close() }()
	data := make([]byte, blob.Size)
	if _, err := io.ReadFull(from, data); err != nil {
		return nil, err
	}
	if blob.Digest.Algorithm().FromBytes(data) != blob.Digest { // the cache would keep the result of a damaged copy
		return nil, fsm.ErrDigestInvalid
	}
	return data, nil
}
