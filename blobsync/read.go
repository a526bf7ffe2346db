package blobsync

import (
	"context"
	"errors"
	"io"
	"sync"

	"pier/blobsync/store"
	"pier/internal/disk"
	"pier/internal/model"
)

const (
	// maxReopens is how often a reader may switch to other content.
	maxReopens = 5
)

// content has the bytes of a blob: a file, a download or a peer. Part returns a reader of 1 to n bytes starting at
// offset at, and their number. The reader must be read to its end before the next call.
type content interface {
	Part(at, n int64) (io.Reader, int64, error)
	io.Closer
}

// errReopen says that the blob has to be opened again, since its download has ended.
var errReopen = errors.New("open the blob again")

// Reader reads a blob from this disk, from its download, or from another node. If the file on this disk is damaged it
// continues elsewhere. Only Close may be called while another method runs. A read returns ErrNoHolder if no reachable
// node has the rest of the blob.
type Reader struct {
	s    *Sync
	ctx  context.Context // of the request that reads
	blob model.Blob

	mu      sync.Mutex
	at      int64
	from    content
	reopens int // how often it may still switch to other content
	closed  bool
}

// Open opens a blob. If it isn't on this disk, the node downloads it while the client reads. For a range request, or
// while many downloads are under way, it doesn't download the blob, but reads the bytes from another node that has it.
// A cache downloads the blob also for a range, see cacheRange. Open returns ErrNoHolder if no node answers.
func (s *Sync) Open(ctx context.Context, b model.Blob, ranges bool) (*Reader, error) {
	from, err := s.open(ctx, b, ranges)
	if err != nil {
		return nil, err
	}
	return &Reader{s: s, ctx: ctx, blob: b, from: from, reopens: maxReopens}, nil
}

func (s *Sync) open(ctx context.Context, b model.Blob, ranges bool) (content, error) {
	f, err := s.store.Open(b.Digest)
	if err == nil {
		s.store.Cache.Use(b.Digest)
		return f, nil
	}
	if !errors.Is(err, store.ErrUnknown) && !isDamaged(err) {
		s.cfg.Logger.Error("can't open a blob's file; reading the blob from another node", "digest", b.Digest, "err", err)
		r := s.remoteReader(ctx, b)
		if r.nextHolder(nil) != nil {
			return nil, err
		}
		return r, nil
	}
	download := !ranges && s.fetches.mayStart(b.Digest, downloadLimitForPulls)
	if download {
		f, err := s.fetches.tail(ctx, b, withheldBytes)
		if !disk.IsRefused(err) || isUnlinked(b) {
			return f, err
		}
	}
	r := s.remoteReader(ctx, b)
	err = r.nextHolder(nil)
	if err == nil && ranges && s.layout().IsCache(s.peers.ID()) && s.fetches.mayStart(b.Digest, downloadLimitForPulls) {
		if f, err := s.fetches.tail(ctx, b, withheldBytes); err == nil {
			return &cacheRange{tailReader: f, remote: r}, nil
		}
	}
	if err != nil && !download { // a download also tries nodes that seem to be down, and the source
		if err := s.fetches.waitToStart(ctx, b.Digest, downloadLimitForPulls); err != nil {
			return nil, err
		}
		return s.fetches.tail(ctx, b, b.Size)
	}
	return r, err
}

// Send writes the next n bytes to w. It doesn't wrap the readers of a file, so that a TCP connection can use sendfile.
func (r *Reader) Send(w io.Writer, n int64) (sent int64, err error) {
	for sent < n && err == nil {
		var part io.Reader
		var m, k int64
		if part, m, err = r.part(n - sent); err != nil {
			break
		}
		k, err = io.Copy(w, part)
		if sent += k; err == nil && k < m {
			r.fileRemoved(m - k)
		}
	}
	return sent, err
}

func (r *Reader) Read(p []byte) (int, error) {
	part, n, err := r.part(int64(len(p)))
	if err != nil {
		return 0, err
	}
	k, err := io.ReadFull(part, p[:n])
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		r.fileRemoved(n - int64(k))
		err = nil
	}
	return k, err
}

// fileRemoved makes the reader continue elsewhere after the store has removed the file to free its space.
// missing is the number of bytes at the end of the last part that were not read.
func (r *Reader) fileRemoved(missing int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	_ = r.from.Close()
	r.at, r.from = r.at-missing, removedFile{}
}

type removedFile struct{}

func (removedFile) Part(int64, int64) (io.Reader, int64, error) { return nil, 0, errReopen }
func (removedFile) Close() error                                { return nil }

func (r *Reader) part(n int64) (io.Reader, int64, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for !r.closed && r.at < r.blob.Size {
		part, m, err := r.from.Part(r.at, n)
		if err == nil {
			r.at += m
			return part, m, nil
		}
		if r.reopens == 0 || !errors.Is(err, errReopen) && !isDamaged(err) {
			return nil, 0, err
		}
		r.reopens--
		from, err := r.s.open(r.ctx, r.blob, r.at > 0)
		if err != nil {
			return nil, 0, err
		}
		_ = r.from.Close()
		r.from = from
	}
	return nil, 0, io.EOF
}

// Seek sets where the next part begins.
func (r *Reader) Seek(offset int64, whence int) (int64, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch whence {
	case io.SeekCurrent:
		offset += r.at
	case io.SeekEnd:
		offset += r.blob.Size
	}
	if offset < 0 {
		return 0, errors.New("negative position")
	}
	r.at = offset
	return offset, nil
}

// Close waits for a read that is under way.
func (r *Reader) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	return r.from.Close()
}

// Reachable reports whether this node or another one that answers has the blob. If only the source has the blob,
// Reachable downloads it first, since it may be damaged there.
func (s *Sync) Reachable(ctx context.Context, b model.Blob) bool {
	if s.store.Has(b.Digest, b.Size) || s.findFile(ctx, b, nil) != "" {
		return true
	}
	if !s.fetches.usesSource(b.Digest) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, sourceTimeout)
	defer cancel()
	return s.fetches.waitToStart(ctx, b.Digest, downloadLimitForPulls) == nil && s.fetches.fetch(ctx, b, func() {}) == nil
}
