package request

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"pier/api/apierr"
)

const (
	// BodyIdle is how long a client may pause while it sends or receives a body.
	BodyIdle = time.Minute
	// Patience is how long a client may need for pieceSize bytes before a limits.Pool may end its request.
	Patience = 5 * time.Second
	// TransferPatience replaces Patience for blobs. It leaves a margin to the 4 KiB/s that the manual promises.
	TransferPatience = 30 * time.Second
	// pieceSize is how many bytes of an answer a client must receive within an idle time.
	pieceSize = 64 << 10
	// minProgress is how many bytes of a body a client must send within an idle time.
	minProgress = 1 << 10
	// briefTimeout is the idle time of an answer until SetIdle is called. It applies to early answers, such as refusals.
	briefTimeout = 2 * time.Second
)

// progress measures how long a request waits for its client. It is a limits.Holder.
type progress struct {
	control       *http.ResponseController
	began         atomic.Int64 // start of the current read or write in Unix nanoseconds; 0 if there is none
	waited        atomic.Int64 // nanoseconds that earlier reads and writes of the current piece took
	transferred   atomic.Int64 // bytes of the current piece that they transferred
	responding    atomic.Bool  // the answer has begun
	finalDeadline atomic.Int64 // after End: until when the request may still answer, in Unix nanoseconds
	// cancel ends the wait of Yield. It is nil if there was none.
	cancel atomic.Pointer[context.CancelFunc]
}

func (p *progress) begin(now time.Time) { p.began.Store(now.UnixNano()) }

// end records that a read or write transferred n bytes.
func (p *progress) end(n int64) {
	if began := p.began.Swap(0); began != 0 { // 0 if a concurrent read or write ended first
		p.waited.Add(time.Now().UnixNano() - began)
	}
	if p.transferred.Add(n) >= pieceSize {
		p.transferred.Store(0)
		p.waited.Store(0)
	}
}

// restart gives the client the whole idle time again for the write that waits, if there is one.
func (p *progress) restart(idle time.Duration) {
	now := time.Now()
	if began := p.began.Load(); began != 0 && p.began.CompareAndSwap(began, now.UnixNano()) {
		p.waited.Store(0)
		p.extendWrite(now.Add(idle))
	}
}

// Idle returns how long the client has needed for the current piece, or -1 if the request isn't waiting for the client.
func (p *progress) Idle(now time.Time) time.Duration {
	began := p.began.Load()
	if began == 0 {
		return -1
	}
	return time.Duration(p.waited.Load() + now.UnixNano() - began)
}

// Yield lets a limits.Pool end the request while it waits for something other than its client, until stop is called.
// End then calls cancel, which must end the wait. The request's body must have been read.
func (p *progress) Yield(cancel context.CancelFunc) (stop func()) {
	p.cancel.Store(&cancel)
	p.begin(time.Now())
	return func() { p.end(pieceSize) }
}

// End ends the reads and writes that wait for the client, and the wait of Yield. If no answer has begun, there is still
// briefTimeout to send one.
func (p *progress) End() {
	until := time.Now()
	if !p.responding.Load() {
		until = until.Add(briefTimeout)
	}
	p.finalDeadline.Store(until.UnixNano())
	if cancel := p.cancel.Load(); cancel != nil {
		(*cancel)() // a read deadline would also make net/http cancel all later requests on the connection
	} else {
		p.extendRead(until)
	}
	p.extendWrite(until)
}

// extendRead moves the deadline of the body. After End, reads fail at once.
func (p *progress) extendRead(until time.Time) {
	_ = p.control.SetReadDeadline(until)
	if p.finalDeadline.Load() != 0 {
		_ = p.control.SetReadDeadline(time.Unix(1, 0))
	}
}

// extendWrite moves the deadline of the answer, but not beyond the deadline that End has set.
func (p *progress) extendWrite(until time.Time) {
	_ = p.control.SetWriteDeadline(until)
	if end := p.finalDeadline.Load(); end != 0 {
		_ = p.control.SetWriteDeadline(time.Unix(0, end))
	}
}

// progressReader reads a request's body, which must deliver minProgress bytes or end within each idle time. Only time
// that is spent waiting for the client counts. Reads fail with an apierr.BodyError.
type progressReader struct {
	*progress
	src        io.ReadCloser
	idle       time.Duration
	left       time.Duration // of the idle time
	sinceReset int64         // bytes since left was reset
	wholeBody  bool          // idle is the time for the whole rest of the body, see LimitBody
	count      atomic.Int64  // bytes in all
	err        error
}

// newProgressReader replaces the body of r and starts its clock. It returns nil if r has none.
func newProgressReader(p *progress, r *http.Request, idle time.Duration) *progressReader {
	if r.Body == nil || r.Body == http.NoBody {
		return nil
	}
	if r.ProtoMajor > 1 {
		idle *= 2 // only nodes use HTTP/2: the relaying node's deadline for its client must expire first
	}
	b := &progressReader{progress: p, src: r.Body, idle: idle, left: idle}
	// If the handler doesn't read all, the server reads the rest, and needs a deadline too.
	_ = b.control.SetReadDeadline(time.Now().Add(idle))
	r.Body = b
	return b
}

func (b *progressReader) Read(p []byte) (int, error) {
	if b.err != nil {
		return 0, b.err
	}
	started := time.Now()
	b.begin(started)
	b.extendRead(started.Add(b.left))
	n, err := b.src.Read(p)
	b.end(int64(n))
	b.left -= time.Since(started)
	b.sinceReset += int64(n)
	b.count.Add(int64(n))
	if b.sinceReset >= minProgress && !b.wholeBody {
		b.sinceReset, b.left = 0, b.idle
	}
	switch {
	case errors.Is(err, io.EOF):
		// The body's deadline must not end the connection, on which the server now waits for the next request.
		_ = b.control.SetReadDeadline(time.Time{})
		b.err = io.EOF
	case err != nil:
		b.err = &apierr.BodyError{Err: err}
	}
	return n, b.err
}

func (b *progressReader) Close() error { return b.src.Close() }
