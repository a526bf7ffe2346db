package report

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/limits"
	"pier/internal/model"
	"pier/internal/oci"
)

const (
	// readTimeout limits how long it may take to read a document, which may come from another node.
	readTimeout = 20 * time.Second

	// Parsing takes about parseOverhead bytes, memoryPerByte for each byte of the document, and memoryPerElement for
	// each element of a JSON array. A chart's YAML takes up to chartMemory.
	parseOverhead    = 3 << 19
	memoryPerByte    = 4
	memoryPerElement = 512
	chartMemory      = 48 << 20

	// usualElementSize is the least number of bytes for each array element in an ordinary document.
	usualElementSize = 64
)

// source is a blob to parse.
type source struct {
	blob  model.Blob
	chart bool
}

func (s source) key() cacheKey {
	return cacheKey{digest: s.blob.Digest, chart: s.chart}
}

// parseMemory estimates how many bytes it takes to parse the blob, if it has at most that many array elements.
func (s source) parseMemory(elements int) int64 {
	if s.chart {
		return s.blob.Size + chartMemory
	}

	possible := min(int64(elements), s.blob.Size/2)
	return parseOverhead + memoryPerByte*s.blob.Size + memoryPerElement*possible
}

// parse parses the content of the blob, either as a Helm chart or as a JSON document.
func (s source) parse(data []byte, elements int) (*Report, error) {
	if s.chart {
		return ParseChart(data)
	}
	return parseWithin(data, elements)
}

// reading gets the documents of one repository for one call. It is not safe for concurrent use.
type reading struct {
	*Reader
	inspection *inspect.Inspection
	repo       oci.Repo
	identities map[digest.Digest]identity // see identityOf

	client Client
	// request ends the waits for blobs and for ordinary turns, and largeWait those for large turns.
	request, largeWait context.Context
	// patience is how much longer the call may wait for blobs.
	patience time.Duration
}

// newReading begins a call. The time until the deadline of ctx is spent only on waiting for blobs, so that a busy node
// answers later instead of leaving documents out. A call that begins after its deadline reads no blob, and takes a
// large turn only if one is free.
func (r *Reader) newReading(ctx context.Context, repo oci.Repo) *reading {
	inspection := r.inspector.Inspect(ctx, repo)
	call := &reading{
		Reader:     r,
		inspection: inspection,
		repo:       repo,
		identities: make(map[digest.Digest]identity),
		client:     clientOf(ctx),
		request:    inspection.Request(),
		largeWait:  inspection.Request(),
		patience:   math.MaxInt64,
	}

	if deadline, ok := ctx.Deadline(); ok {
		call.patience = time.Until(deadline)
	}
	if ctx.Err() != nil {
		call.patience = 0
		call.largeWait = ctx
	}
	return call
}

// awaitTurn waits for a turn with the given number of bytes. Its errors match ErrPending.
func (r *reading) awaitTurn(need int64) (*limits.Permit, error) {
	ctx := r.request
	if r.budget.isLarge(need) {
		ctx = r.largeWait
		if r.client.StepAside != nil {
			r.client.StepAside(r.inspection.Held())
		}
	}

	turn, err := r.budget.await(ctx, r.client.Name, need)
	if err != nil {
		return nil, pending(err)
	}
	return turn, nil
}

func pending(cause error) error { return fmt.Errorf("%w: %w", ErrPending, cause) }

// readHeader returns the document in a layer without its entries. It has the errors of Reader.Header.
func (r *reading) readHeader(layer oci.Descriptor) (*Report, error) {
	// Check the repository before the cache, because a manifest can name a blob that belongs to another repository.
	blob, err := r.state.Blob(r.repo, layer.Digest)
	if errors.Is(err, fsm.ErrBlobUnknown) {
		return nil, errNotStored
	}
	if err != nil {
		return nil, pending(err)
	}
	if blob.Size > MaxSize {
		return nil, errTooLarge
	}

	src := source{blob: blob, chart: layer.MediaType == ChartType}
	if result, ok := r.cache.header(src.key()); ok {
		return result.header, result.err
	}

	if err := r.prepare(src); err != nil {
		return nil, err
	}

	result := r.parseInTurn(src)
	return result.header, result.err
}

// prepare charges the inspection for a blob, and checks that the blob can be opened, so that no turn is spent on
// waiting for a node that is down. Its errors match ErrPending.
func (r *reading) prepare(src source) error {
	// What has been read so far is cached, so the next inspection gets further.
	if err := r.inspection.ChargeBlob(src.blob.Size); err != nil {
		if errors.Is(err, inspect.ErrLate) && !r.inspection.IsExceeded() {
			r.enqueue(src)
		}
		return pending(err)
	}
	return r.checkReachable(src)
}

func (r *reading) checkReachable(src source) error {
	return r.withBlob(src, func(io.Reader) error { return nil })
}

// parseInTurn waits for a turn, and then parses and caches a document. A document with unusually many elements needs a
// second turn with more memory.
func (r *reading) parseInTurn(src source) parsed {
	usual := min(int(src.blob.Size/usualElementSize)+usualElementSize, maxElements)
	if r.budget.isLarge(src.parseMemory(usual)) {
		return r.tryParse(src, maxElements)
	}

	result := r.tryParse(src, usual)
	if errors.Is(result.err, errElements) {
		return r.tryParse(src, maxElements)
	}
	return result
}

func (r *reading) tryParse(src source, elements int) parsed {
	need := src.parseMemory(elements)
	turn, err := r.awaitTurn(need)
	if err != nil {
		return parsed{err: err}
	}
	defer turn.Release()

	// Another caller may have parsed the document while this one waited.
	if result, ok := r.cache.whole.Get(src.key()); ok {
		return result
	}
	return r.parse(src, elements, need)
}

// parse reads, parses and caches a document. The caller must hold a turn with the given memory.
func (r *reading) parse(src source, elements int, memory int64) parsed {
	data, err := r.content(src)
	if err != nil {
		return parsed{err: err}
	}

	report, err := src.parse(data, elements)
	result := parsed{err: err}
	if errors.Is(err, errElements) && elements < maxElements {
		return result
	}

	if err == nil {
		result.header, result.entries = pack(report)
		result.header.source = src
		result.header.contents.parseMemory = memory
	}

	r.cache.add(src.key(), result)
	return result
}

// content reads a whole blob with readText, which leaves the archive of a chart unchanged. It verifies the digest, so
// that the result of parsing a damaged replica is never cached.
func (r *reading) content(src source) (data []byte, err error) {
	err = r.withBlob(src, func(blob io.Reader) error {
		verifier := src.blob.Digest.Verifier()
		data, err = readText(io.TeeReader(blob, verifier), src.blob.Size)
		if err != nil {
			return err
		}

		if !verifier.Verified() {
			return oci.ErrDigestInvalid
		}
		return nil
	})
	return data, err
}

// withBlob opens a blob for use. If the call runs out of patience, it leaves the document to Reader.Run. Its errors
// match ErrPending.
func (r *reading) withBlob(src source, use func(io.Reader) error) error {
	began := time.Now()
	ctx, cancel := context.WithTimeout(r.request, min(r.patience, readTimeout))
	defer cancel()

	err := r.openAndUse(ctx, src.blob, use)
	r.patience -= time.Since(began)
	if err == nil {
		return nil
	}

	if r.patience <= 0 || r.request.Err() != nil {
		r.enqueue(src)
	}
	return pending(err)
}

func (r *Reader) openAndUse(ctx context.Context, blob model.Blob, use func(io.Reader) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}

	content, err := r.open(ctx, blob)
	if err != nil {
		return err
	}
	defer func() { _ = content.Close() }()

	return use(content)
}
