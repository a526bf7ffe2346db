package blobsync

import (
	"bytes"
	"context"
	"errors"
	"io"

	"pier/internal/model"
)

// remoteReader reads a blob from the disk of another node. If a node fails it continues with the next one.
//
// A long range is streamed over a connection of its own. On the connection that all requests to that node share, bytes
// that a slow client leaves unread would block the others. So there each request asks only for what fits into buf.
type remoteReader struct {
	fetches *fetcher
	ctx     context.Context // of the request that reads
	blob    model.Blob
	holder  model.NodeID
	failed  []model.NodeID
	buf     []byte

	stream     *peerReader // nil: none is open
	at, end    int64       // the offset after the last part, and the end of the stream
	sequential int64       // bytes that were read without a gap before at
}

func (s *Sync) remoteReader(ctx context.Context, b model.Blob) *remoteReader {
	return &remoteReader{fetches: s.fetches, ctx: ctx, blob: b, buf: newBuffer(b.Size)}
}

// nextHolder chooses the next node that has the blob and hasn't failed yet.
func (r *remoteReader) nextHolder(failed error) error {
	if r.holder != "" {
		r.failed = append(r.failed, r.holder)
	}
	if r.holder = r.fetches.findFile(r.ctx, r.blob, r.failed); r.holder == "" {
		return errors.Join(ErrNoHolder, failed, r.ctx.Err())
	}
	return nil
}

func (r *remoteReader) Part(at, n int64) (io.Reader, int64, error) {
	if at != r.at {
		r.closeStream()
		r.at, r.sequential = at, 0
	}
	for n = min(n, r.blob.Size-at); ; {
		old := r.stream != nil // the peer ends a stream that a slow client doesn't read
		m, err := r.read(n)
		if m > 0 {
			r.fetches.received.Add(m)
			r.at, r.sequential = r.at+m, r.sequential+m
			return bytes.NewReader(r.buf[:m]), m, nil
		}
		if old && !errors.Is(err, errIdle) {
			continue
		}
		if err := r.nextHolder(err); err != nil {
			return nil, 0, err
		}
	}
}

// read reads up to n bytes into buf. A caller that goes on reading in small parts gets ever longer streams.
func (r *remoteReader) read(n int64) (int64, error) {
	part := min(n, int64(len(r.buf)))
	if r.stream == nil {
		r.end = min(r.at+max(n, r.sequential), r.blob.Size)
		own := r.end-r.at > int64(len(r.buf)) && r.fetches.takeStream()
		if !own {
			r.end = r.at + part
		}
		stream, err := r.fetches.read(r.ctx, supplier{id: r.holder, dedicated: own}, r.blob, r.at, r.end)
		if err != nil {
			r.fetches.returnStream(own)
			return 0, err
		}
		r.stream = stream
	}
	m, err := io.ReadAtLeast(r.stream, r.buf[:min(part, r.end-r.at)], r.least(part))
	if err != nil || r.at+int64(m) == r.end {
		r.closeStream()
	}
	return int64(m), err
}

// least returns how many bytes of a part read has to wait for.
func (r *remoteReader) least(part int64) int {
	if r.stream.fill {
		return 1
	}
	return int(part)
}

func (r *remoteReader) closeStream() {
	if r.stream != nil {
		_ = r.stream.Close()
		r.fetches.returnStream(r.stream.fill)
		r.stream = nil
	}
}

func (r *remoteReader) Close() error {
	r.closeStream()
	return nil
}

// takeStream reports whether another range may get a connection of its own.
func (f *fetcher) takeStream() bool {
	if f.streams.Add(1) <= maxConnections {
		return true
	}
	f.streams.Add(-1)
	return false
}

func (f *fetcher) returnStream(taken bool) {
	if taken {
		f.streams.Add(-1)
	}
}
