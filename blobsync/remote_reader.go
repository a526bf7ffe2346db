package blobsync

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"

	"pier/internal/model"
	"pier/internal/peerstats"
)

// remoteReader reads a blob from the disk of another node, without storing it. If that node fails or stalls, the reader
// switches to another node.
//
// A long range is streamed over a dedicated connection. On the connection that all requests to a node share, data that
// a slow client leaves unread would block the other requests. So a request on that connection asks only for as much as
// fits into the buffer.
type remoteReader struct {
	fetches *fetcher
	ctx     context.Context // the context of the client's request
	blob    model.Blob
	holder  model.NodeID   // the node that is currently being read from
	failed  []model.NodeID // the nodes that this reader has given up on
	stalls  int            // how often a holder has been too slow; each time doubles the hedge delay
	buf     []byte

	stream     *peerReader // the open response from holder, or nil
	streamEnd  int64       // the offset at which that response ends
	offset     int64       // the offset of the next byte to read
	sequential int64       // the number of bytes read since the last seek
}

// newRemoteReader finds another node that has a blob, and returns ErrNoHolder if there is none.
func (s *Sync) newRemoteReader(ctx context.Context, b model.Blob) (*remoteReader, error) {
	r := &remoteReader{fetches: s.fetches, ctx: ctx, blob: b, buf: newBuffer(b.Size)}
	if err := r.nextHolder(nil); err != nil {
		return nil, err
	}

	return r, nil
}

// nextHolder switches to a node that has the blob and hasn't failed yet. If there is none, it returns ErrNoHolder,
// joined with lastErr.
func (r *remoteReader) nextHolder(lastErr error) error {
	if r.holder != "" {
		r.failed = append(r.failed, r.holder)
	}

	r.holder = r.fetches.findFile(r.ctx, r.blob, r.failed)
	if r.holder == "" {
		return errors.Join(ErrNoHolder, lastErr, r.ctx.Err())
	}

	return nil
}

func (r *remoteReader) Part(offset, n int64) (io.Reader, int64, error) {
	if offset != r.offset {
		r.closeStream()
		r.offset = offset
		r.sequential = 0
	}

	n = min(n, r.blob.Size-offset)
	for {
		reusedStream := r.stream != nil

		size, err := r.read(n)
		if size > 0 {
			r.fetches.received.Add(size)
			r.offset += size
			r.sequential += size
			return bytes.NewReader(r.buf[:size]), size, nil
		}

		if errors.Is(err, errSlow) {
			r.switchIfPossible()
			continue
		}

		// A healthy peer closes a stream that a slow client has left unread, so ask the same peer again.
		if reusedStream && !errors.Is(err, errIdle) {
			continue
		}

		if err := r.nextHolder(err); err != nil {
			return nil, 0, err
		}
	}
}

// switchIfPossible leaves a holder that has stalled, if another node promptly confirms that it has the blob.
func (r *remoteReader) switchIfPossible() {
	ctx, cancel := context.WithTimeout(r.ctx, peerstats.MinHedgeDelay<<min(r.stalls, maxDoublings))
	defer cancel()

	r.stalls++
	other := r.fetches.findFile(ctx, r.blob, append([]model.NodeID{r.holder}, r.failed...))
	r.holder = cmp.Or(other, r.holder)
}

// read reads up to n bytes into r.buf, and returns how many it read.
func (r *remoteReader) read(n int64) (int64, error) {
	if r.stream == nil {
		if err := r.openStream(n); err != nil {
			return 0, err
		}
	}

	// A response on the shared connection must be drained at once. On a dedicated connection, any data will do.
	wanted := min(n, int64(len(r.buf)))
	atLeast := int(wanted)
	if r.stream.fill {
		atLeast = 1
	}

	leftInStream := r.streamEnd - r.offset
	size, err := io.ReadAtLeast(r.stream, r.buf[:min(wanted, leftInStream)], atLeast)
	if err != nil || int64(size) == leftInStream {
		r.closeStream()
	}

	return int64(size), err
}

// openStream sends a request for a read of n bytes at the current offset. The longer the caller has been reading
// sequentially, the further the request reads ahead.
func (r *remoteReader) openStream(n int64) error {
	bufSize := int64(len(r.buf))
	length := min(max(n, r.sequential), r.blob.Size-r.offset)

	dedicated := false
	if length > bufSize {
		dedicated = r.fetches.takeStream()
	}
	if !dedicated {
		length = min(n, bufSize)
	}
	r.streamEnd = r.offset + length

	src := supplier{id: r.holder, dedicated: dedicated}
	src.pace.delay = r.fetches.cfg.PeerStats.Of(r.holder).HedgeDelay() << min(r.stalls, maxDoublings)

	stream, err := r.fetches.read(r.ctx, src, r.blob, r.offset, r.streamEnd)
	if err != nil {
		r.fetches.returnStream(dedicated)
		return err
	}

	r.stream = stream
	return nil
}

func (r *remoteReader) closeStream() {
	if r.stream == nil {
		return
	}

	_ = r.stream.Close()
	r.fetches.returnStream(r.stream.fill)
	r.stream = nil
}

func (r *remoteReader) Close() error {
	r.closeStream()
	return nil
}

// takeStream reserves one of the dedicated connections for remote reads. It returns false if all are in use.
func (f *fetcher) takeStream() bool {
	inUse := f.streams.Add(1)
	if inUse > maxConnections {
		f.streams.Add(-1)
		return false
	}

	return true
}

// returnStream releases the reservation of a dedicated connection, if one was taken.
func (f *fetcher) returnStream(taken bool) {
	if taken {
		f.streams.Add(-1)
	}
}
