package blobsync

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync"

	"pier/internal/model"
	"pier/internal/timing"
)

// maxReopens is how many times a Reader may reopen its blob to continue from another file, download or peer.
const maxReopens = 5

// Content is where a Reader gets a blob's bytes from: a local file, a running download, a peer or the bucket.
type Content interface {
	// Part returns a reader for between 1 and n bytes starting at offset, and the number of bytes that it will yield.
	// The caller must drain the reader before calling Part again.
	Part(offset, n int64) (io.Reader, int64, error)
	io.Closer
}

// errReopen tells a Reader to open its blob again, because the download has ended or the file was deleted.
var errReopen = errors.New("the blob's file or download is no longer available; the blob must be reopened")

// Reader reads a blob from this disk, from a running download, or from another node. If the local file turns out to be
// damaged, the Reader continues from another node. Only Close may be called concurrently with other methods.
type Reader struct {
	s     *Sync
	ctx   context.Context // the context that was passed to Open
	blob  model.Blob
	want  Want
	isHit bool // whether Open found the blob on this disk

	mu      sync.Mutex
	offset  int64
	from    Content
	reopens int // how many more times the blob may be reopened
	closed  bool
}

// Open opens a blob, wherever in the cluster it is. The source depends on which bytes the caller wants; chooseSource
// has the rules. ctx applies to all reads, and the caller must close the Reader. Open returns ErrNoHolder if no
// reachable node has the blob.
func (s *Sync) Open(ctx context.Context, b model.Blob, want Want) (*Reader, error) {
	defer timing.Track(ctx, timing.Download)()

	from, isHit, err := s.chooseSource(ctx, b, want)
	if errors.Is(err, ErrNoHolder) && !isUnlinked(b) && s.mustKeep(s.layout(), b) {
		// The file may have vanished since the last comparison, and the status must not vouch for it until the next.
		s.missing.add(b, overdue())
	}
	if err != nil {
		return nil, err
	}

	return &Reader{
		s: s, ctx: ctx, blob: b, want: want, isHit: isHit,
		offset: want.span.Start, from: from, reopens: maxReopens,
	}, nil
}

// Send writes the next n bytes of the blob to w, and returns how many it wrote. Unlike Read, it lets a TCP connection
// use sendfile for a local file. It returns io.EOF if the blob ends first, ErrNoHolder if no reachable node has the
// rest of the blob, or any error from writing to w.
func (r *Reader) Send(w io.Writer, n int64) (int64, error) {
	var sent int64
	for sent < n {
		part, size, err := r.part(n - sent)
		if err != nil {
			return sent, err
		}

		copied, err := io.Copy(w, part)
		sent += copied
		if err != nil {
			return sent, err
		}

		if copied < size {
			r.fileRemoved(size - copied)
		}
	}

	return sent, nil
}

// CountPull adds this Reader to the statistics of CacheHits. Call it once if the Reader serves a client's pull.
func (r *Reader) CountPull() {
	if r.isHit {
		r.s.hits.Add(1)
	} else {
		r.s.misses.Add(1)
	}
}

// CacheHits returns how many pulls of a blob or of a single range found the blob on this disk, and how many didn't.
func (s *Sync) CacheHits() (hits, misses int64) { return s.hits.Load(), s.misses.Load() }

// Read implements io.Reader. It returns ErrNoHolder if no reachable node has the rest of the blob.
func (r *Reader) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}

	part, size, err := r.part(int64(len(p)))
	if err != nil {
		return 0, err
	}

	if memory, ok := part.(*bytes.Reader); ok {
		return r.readMemory(memory, p)
	}

	n, err := io.ReadFull(part, p[:size])
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		r.fileRemoved(size - int64(n))
		return n, nil
	}

	return n, err
}

// readMemory reads a part of a small blob. It holds the lock, because a concurrent Close would pass the part's memory
// on to another request.
func (r *Reader) readMemory(part *bytes.Reader, p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.closed {
		return 0, io.EOF
	}
	return part.Read(p)
}

// fileRemoved handles a part that ended early, which happens when the store deletes and truncates a file to free its
// space. It rewinds the Reader by the number of unread bytes, and makes the next read reopen the blob.
func (r *Reader) fileRemoved(unread int64) {
	r.mu.Lock()
	defer r.mu.Unlock()

	_ = r.from.Close()
	r.from = removedFile{}
	r.offset -= unread
}

// removedFile takes the place of a deleted file until the Reader has reopened the blob.
type removedFile struct{}

func (removedFile) Part(int64, int64) (io.Reader, int64, error) { return nil, 0, errReopen }
func (removedFile) Close() error                                { return nil }

// part returns a reader for up to n bytes at the current offset, and advances the offset past them. It reopens the blob
// if necessary.
func (r *Reader) part(n int64) (io.Reader, int64, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.closed || r.offset >= r.blob.Size {
		return nil, 0, io.EOF
	}

	for {
		part, size, err := r.from.Part(r.offset, n)
		if err == nil {
			r.offset += size
			return part, size, nil
		}

		from, err := r.reopen(err)
		if err != nil {
			return nil, 0, err
		}

		_ = r.from.Close()
		r.from = from
	}
}

// reopen returns the content with which to continue after a failed read, or that failure if it is final.
func (r *Reader) reopen(failure error) (Content, error) {
	if r.reopens == 0 {
		return nil, failure
	}
	r.reopens--

	if errors.Is(failure, errReopen) || isDamaged(failure) {
		want := r.want
		if r.offset > 0 {
			want.kind = someParts // A new download would begin at the start, so prefer a source that can continue here.
		}

		from, _, err := r.s.chooseSource(r.ctx, r.blob, want)
		return from, err
	}

	// A pull doesn't depend on its blob fitting into the cache.
	full, isOutOfSpace := errors.AsType[*outOfSpaceError](failure)
	if isOutOfSpace && r.s.objectState(r.blob).IsStored() {
		return r.s.openObject(r.ctx, r.blob, r.want, full.partial)
	}
	return nil, failure
}

// Seek implements io.Seeker. It does no I/O, and fails only if the resulting offset is negative.
func (r *Reader) Seek(offset int64, whence int) (int64, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	switch whence {
	case io.SeekCurrent:
		offset += r.offset
	case io.SeekEnd:
		offset += r.blob.Size
	}
	if offset < 0 {
		return 0, errors.New("can't seek to a negative offset in a blob")
	}

	r.offset = offset
	return offset, nil
}

// Close releases the Reader's file or connection, and returns any error from closing the file. If a concurrent read is
// waiting for data, Close waits too. Later reads return io.EOF.
func (r *Reader) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.closed = true
	return r.from.Close()
}

// Reachable reports whether this node, another reachable node or the bucket has a blob. A blob that exists only in the
// backup (Config.Source) may be damaged, so it counts as reachable only if it can be downloaded and verified within
// three seconds.
func (s *Sync) Reachable(ctx context.Context, b model.Blob) bool {
	defer timing.Track(ctx, timing.Download)()

	if s.IsOnDisks(ctx, b) {
		return true
	}
	if s.reachesObject(ctx, b) {
		return true
	}
	if !s.fetches.usesSource(b.Digest) {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, sourceTimeout)
	defer cancel()

	if err := s.fetches.waitToStart(ctx, b.Digest, downloadLimitForPulls); err != nil {
		return false
	}

	return s.fetches.fetch(ctx, b, func() {}) == nil
}
