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
	// BodyIdle is the usual idle timeout: how long a client may pause while it sends or receives a body.
	BodyIdle = time.Minute
	// Patience is how long a client may take to transfer 64 KiB before a full limits.Pool may abort its request in favor
	// of a waiting one.
	Patience = 5 * time.Second
	// TransferPatience replaces Patience for blob transfers. It is generous enough for a client at 4 KiB/s, the lowest
	// speed that the manual promises to support.
	TransferPatience = 30 * time.Second

	// pieceSize is the unit in which progress is measured, in bytes. A client must receive one piece of the response
	// within each idle timeout.
	pieceSize = 64 << 10
	// minProgress is how many bytes of the request body a client must send within each idle timeout.
	minProgress = 1 << 10
	// briefTimeout is the idle timeout for the response until SetIdle is called. It applies to early responses, such as
	// those that reject a request.
	briefTimeout = 2 * time.Second
)

// progress measures how long a request has been waiting for its client to transfer the current piece of pieceSize
// bytes. It implements limits.Holder, so a pool can find and abort the slowest requests. It is safe for concurrent use.
type progress struct {
	control *http.ResponseController

	// began is when the pending read or write started, in Unix nanoseconds, or 0 if none is pending.
	began atomic.Int64
	// waited and transferred add up the nanoseconds and the bytes of the completed reads and writes of the current piece.
	waited      atomic.Int64
	transferred atomic.Int64
	// longestWait is the longest time that one read or write has taken, in nanoseconds.
	longestWait atomic.Int64
	// responding is true once the handler has begun to send the response.
	responding atomic.Bool
	// finalDeadline is the write deadline that End has imposed, in Unix nanoseconds, or 0 if End hasn't been called.
	finalDeadline atomic.Int64
	// cancel is the function that was passed to Yield, or nil if Yield hasn't been called.
	cancel atomic.Pointer[context.CancelFunc]
}

// begin records the start of a read or write.
func (p *progress) begin(now time.Time) { p.began.Store(now.UnixNano()) }

// end records that a read or write has finished after transferring n bytes.
func (p *progress) end(n int64) {
	// The start time is already cleared if a concurrent read or write finished first.
	if began := p.began.Swap(0); began != 0 {
		wait := time.Now().UnixNano() - began
		p.waited.Add(wait)
		p.longestWait.Store(max(wait, p.longestWait.Load()))
	}

	transferred := p.transferred.Add(n)
	if transferred >= pieceSize {
		p.transferred.Store(0)
		p.waited.Store(0)
	}
}

// restart gives the pending write, if there is one, a full idle timeout again.
func (p *progress) restart(idle time.Duration) {
	now := time.Now()
	began := p.began.Load()
	if began == 0 {
		return
	}

	if p.began.CompareAndSwap(began, now.UnixNano()) {
		p.waited.Store(0)
		p.extendWrite(now.Add(idle))
	}
}

// Idle returns how long the request has waited for its client to transfer the current 64 KiB. It returns -1 if the
// request isn't waiting at the moment.
func (p *progress) Idle(now time.Time) time.Duration {
	began := p.began.Load()
	if began == 0 {
		return -1
	}

	return time.Duration(p.waited.Load() + now.UnixNano() - began)
}

// LongestStall returns the longest time for which a read or write has waited without any sign of the client.
func (p *progress) LongestStall() time.Duration { return time.Duration(p.longestWait.Load()) }

// Yield makes the request count as idle until stop is called. Use it around a long wait for something other than the
// client, such as replication, so that a full limits.Pool can abort the request. The pool aborts the request by calling
// cancel, which must interrupt the wait. Read the whole request body before calling Yield.
func (p *progress) Yield(cancel context.CancelFunc) (stop func()) {
	p.cancel.Store(&cancel)
	p.begin(time.Now())
	return func() { p.end(pieceSize) }
}

// End aborts the request. It interrupts pending reads and writes, and any wait that was announced with Yield. If the
// response hasn't begun, the handler still gets two seconds to send an error. End doesn't block.
func (p *progress) End() {
	deadline := time.Now()
	if !p.responding.Load() {
		deadline = deadline.Add(briefTimeout)
	}
	p.finalDeadline.Store(deadline.UnixNano())

	if cancel := p.cancel.Load(); cancel != nil {
		// Don't set a read deadline here: it would make net/http cancel all later requests on this connection too.
		(*cancel)()
	} else {
		p.extendRead(deadline)
	}

	p.extendWrite(deadline)
}

// extendRead sets the deadline for reading the request body. Once End has been called, reads fail immediately.
func (p *progress) extendRead(deadline time.Time) {
	_ = p.control.SetReadDeadline(deadline)

	// This check comes second, so that the line above can't undo a concurrent call of End.
	if p.finalDeadline.Load() != 0 {
		_ = p.control.SetReadDeadline(time.Unix(1, 0))
	}
}

// extendWrite sets the deadline for writing the response, unless End has already imposed a final deadline.
func (p *progress) extendWrite(deadline time.Time) {
	_ = p.control.SetWriteDeadline(deadline)

	if final := p.finalDeadline.Load(); final != 0 {
		_ = p.control.SetWriteDeadline(time.Unix(0, final))
	}
}

// progressReader wraps a request body, and requires the client to send minProgress bytes, or the end of the body,
// within each idle timeout. Only the time spent waiting for the client counts.
type progressReader struct {
	// firstRead is when the first read began, and lastRead is when the latest one ended, in Unix nanoseconds.
	firstRead, lastRead atomic.Int64

	*progress
	src        io.ReadCloser
	idle       time.Duration // the idle timeout
	left       time.Duration // how much of the idle timeout remains
	sinceReset int64         // the bytes read since the timeout was last reset
	wholeBody  bool          // progress no longer resets the timeout; see Info.LimitBody
	count      atomic.Int64  // the total number of bytes read
	err        error         // the first error, which all later reads return too
}

// newProgressReader replaces r.Body with a progressReader, and starts the idle timeout. It returns nil if the request
// has no body.
func newProgressReader(p *progress, r *http.Request, idle time.Duration) *progressReader {
	if r.Body == nil || r.Body == http.NoBody {
		return nil
	}

	// Only other nodes use HTTP/2. If a client stalls, the timeout on the node that relays its request must expire first.
	if r.ProtoMajor > 1 {
		idle *= 2
	}

	// The HTTP server drains whatever the handler leaves unread, and that needs a deadline too.
	_ = p.control.SetReadDeadline(time.Now().Add(idle))

	body := &progressReader{progress: p, src: r.Body, idle: idle, left: idle}
	r.Body = body
	return body
}

// Read reads from the request body. Every error other than io.EOF is wrapped in an *apierr.BodyError.
func (b *progressReader) Read(p []byte) (int, error) {
	if b.err != nil {
		return 0, b.err
	}

	start := time.Now()
	b.begin(start)
	b.extendRead(start.Add(b.left))
	n, err := b.src.Read(p)
	b.end(int64(n))

	end := time.Now()
	b.firstRead.CompareAndSwap(0, start.UnixNano())
	b.lastRead.Store(end.UnixNano())

	b.left -= end.Sub(start)
	b.sinceReset += int64(n)
	b.count.Add(int64(n))
	if b.sinceReset >= minProgress && !b.wholeBody {
		b.sinceReset = 0
		b.left = b.idle
	}

	switch {
	case errors.Is(err, io.EOF):
		// The server now waits for the next request on this connection, and the body's deadline must not interrupt that.
		_ = b.control.SetReadDeadline(time.Time{})
		b.err = io.EOF
	case err != nil:
		b.err = &apierr.BodyError{Err: err}
	}

	return n, b.err
}

func (b *progressReader) Close() error { return b.src.Close() }
