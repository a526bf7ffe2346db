package bucket

import (
	"bytes"
	"context"
	"encoding/binary"
	"hash/crc32"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"

	"pier/blobsync"
	"pier/fsm"
	"pier/internal/model"
	"pier/internal/wait"
)

const (
	// readMemory limits the pieces of all downloads. Ranges get half as much, and small objects an eighth.
	readMemory  = 32 * model.PieceSize
	smallObject = 1 << 20
	// partSize is the size of a reader's own buffer, which is all the memory that a stalled client can keep.
	partSize = 256 << 10

	// A reader requests up to maxWindow pieces at once, and fewer if they take longer than slowPiece. On a narrow link,
	// more requests would only delay the piece that the client is waiting for.
	maxWindow = 8
	slowPiece = 3 * time.Second
)

var buffers = sync.Pool{New: func() any { return new([model.PieceSize]byte) }}

// Open implements blobsync.Bucket.
func (b *Bucket) Open(ctx context.Context, d digest.Digest, wanted blobsync.Range) (blobsync.Content, error) {
	r, err := b.newReader(ctx, d, b.rangeMemory)
	if err != nil {
		return nil, err
	}

	r.wanted = wanted
	return r, nil
}

// Download implements blobsync.Bucket.
func (b *Bucket) Download(ctx context.Context, d digest.Digest) (blobsync.Content, error) {
	r, err := b.newReader(ctx, d, b.downloadMemory)
	if err != nil {
		return nil, err
	}

	r.isDownload = true
	return r, nil
}

// newReader returns a reader whose pieces count against memory, unless the object is small.
func (b *Bucket) newReader(ctx context.Context, d digest.Digest, memory *semaphore.Weighted) (*reader, error) {
	s, object, err := b.find(d)
	if err != nil {
		return nil, err
	}

	r := &reader{session: s, ctx: ctx, object: object, memory: memory, window: 2}
	r.buf = make([]byte, min(object.Size, partSize))

	if object.Size <= smallObject {
		r.memory = b.smallMemory
	}
	return r, nil
}

// reader reads an object in whole pieces, and verifies each before it hands out any of its bytes. Each piece has its
// own request and its own share of the memory, so readers take turns piece by piece.
type reader struct {
	*session
	ctx        context.Context
	object     fsm.Object
	isDownload bool
	wanted     blobsync.Range // the argument of Open
	memory     *semaphore.Weighted
	buf        []byte

	queue     []*piece    // consecutive pieces, beginning with the one that the caller is reading
	window    int         // the limit on the length of the queue
	delivered int64       // how many bytes the caller has read
	hasLoaded atomic.Bool // whether any piece has arrived
	work      sync.WaitGroup
}

// piece is the part of an object from the offset start up to end, which has one checksum.
type piece struct {
	start, end int64
	drop       context.CancelFunc // ends the request, and frees the memory

	loaded chan struct{} // closed once the fields below are valid
	err    error
	isSlow bool

	mu   sync.Mutex
	data []byte // nil once the memory has been freed
}

// Part implements blobsync.Content.
func (r *reader) Part(offset, n int64) (io.Reader, int64, error) {
	if n <= 0 || offset >= r.object.Size {
		return nil, 0, io.EOF
	}

	for len(r.queue) > 0 && (offset < r.queue[0].start || offset >= r.queue[0].end) {
		r.queue[0].drop()
		r.queue = r.queue[1:]
	}
	if err := r.request(offset, r.readAheadEnd(offset)); err != nil {
		return nil, 0, outage(err)
	}

	p := r.queue[0]
	<-p.loaded
	if p.err != nil {
		return nil, 0, r.classify(r.ctx, r.object, p.err)
	}

	size := p.copyTo(r.buf[:min(n, int64(len(r.buf)))], offset)
	if size == 0 {
		// The caller was so slow that another reader has got the memory.
		_ = r.Close()
		r.window = 1
		return r.Part(offset, n)
	}

	if offset == p.start && p.isSlow {
		r.window = max(r.window/2, 1)
	} else if offset == p.start {
		r.window = min(r.window*2, maxWindow)
	}

	r.delivered += size
	return bytes.NewReader(r.buf[:size]), size, nil
}

// copyTo copies bytes from an offset in the object, and returns their number, which is 0 if the memory was freed.
func (p *piece) copyTo(buf []byte, offset int64) int64 {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.data == nil {
		return 0
	}
	return int64(copy(buf, p.data[offset-p.start:]))
}

// readAheadEnd returns the offset up to which pieces are worth requesting while the caller reads at offset.
func (r *reader) readAheadEnd(offset int64) int64 {
	switch {
	case r.isDownload:
		return r.object.Size
	case r.wanted.End >= r.object.Size:
		// containerd asks for the whole rest, and hangs up after one chunk, so such a client has to earn its read-ahead.
		return min(offset+r.delivered/16, r.object.Size)
	default:
		return r.wanted.End
	}
}

// request fills the queue for a caller that wants the bytes from offset up to end. Only the first piece waits for
// memory, so a waiting reader holds none, and nobody reads ahead while another reader waits.
func (r *reader) request(offset, end int64) error {
	for len(r.queue) < r.window {
		start := (offset/model.PieceSize + int64(len(r.queue))) * model.PieceSize
		size := min(model.PieceSize, r.object.Size-start)

		if len(r.queue) == 0 {
			if err := r.memory.Acquire(r.ctx, size); err != nil {
				return err
			}
		} else if start >= end || !r.memory.TryAcquire(size) {
			break
		}

		ctx, drop := context.WithCancel(r.ctx)
		p := &piece{start: start, end: start + size, drop: drop, loaded: make(chan struct{})}
		r.queue = append(r.queue, p)
		r.work.Go(func() { r.hold(ctx, p) })
	}
	return nil
}

// hold loads a piece, and owns its memory. It frees the memory when ctx ends, or when the caller has had enough time to
// read the piece and another reader is waiting.
func (r *reader) hold(ctx context.Context, p *piece) {
	size := p.end - p.start
	defer r.memory.Release(size)

	if size == model.PieceSize {
		buffer := buffers.Get().(*[model.PieceSize]byte)
		defer buffers.Put(buffer)
		p.data = buffer[:]
	} else {
		p.data = make([]byte, size)
	}

	began := time.Now()
	for range attempts {
		var mayRetry bool
		if mayRetry, p.err = r.load(ctx, p); !mayRetry || ctx.Err() != nil {
			break
		}
	}
	p.isSlow = time.Since(began) > slowPiece
	close(p.loaded)

	// A download's pieces may have to wait for a busy disk, or for the retry of an earlier piece.
	grace := slowPiece
	if r.isDownload {
		grace = attempts * requestTimeout
	}
	for wait.Sleep(ctx, grace) == nil {
		if isWanted := !r.memory.TryAcquire(0); isWanted {
			break
		}
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.data = nil
}

// load makes one attempt to read and verify a piece. It fails if the server is silent for requestTimeout.
func (r *reader) load(ctx context.Context, p *piece) (mayRetry bool, err error) {
	if err := r.unreachable(); err != nil {
		return false, err
	}

	ctx, silence := wait.WithStallTimer(ctx, requestTimeout, errSilent)
	defer silence.Close()

	body, err := r.folder.Get(ctx, string(r.object.Key), p.start, p.end)
	if err != nil {
		// The S3 client has already retried. More attempts are worth a client's time only to save a running transfer.
		return r.hasLoaded.Load(), err
	}
	defer func() { _ = body.Close() }()

	if _, err := io.ReadFull(silence.Watch(body), p.data); err != nil {
		r.Requests.NoteError(ctx)
		return true, err
	}

	recorded := r.object.Checksums[p.start/model.PieceSize*crc32.Size:]
	if crc32.Checksum(p.data, castagnoli) != binary.BigEndian.Uint32(recorded) {
		return false, errDamaged
	}

	r.received.Add(p.end - p.start)
	r.hasLoaded.Store(true)
	return false, nil
}

// Close drops all pieces, and waits until their memory is free.
func (r *reader) Close() error {
	for _, p := range r.queue {
		p.drop()
	}

	r.queue = nil
	r.work.Wait()
	return nil
}
