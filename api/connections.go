package api

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"math"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"pier/api/access/httpguard"
	"pier/internal/limits"
	"pier/internal/outcome"
	"pier/internal/tlsbatch"
)

// This file limits what clients can consume before a handler runs and between requests: open connections, and memory
// for request headers. It defends against slow-client attacks such as Slowloris. From the top down, a connection has
// these layers:
//
//	http.Server, tls.Conn, limits.BoundedConn, connection, TCP
//
// Without TLS, the HTTP server uses the connection type directly.

const (
	// maxUnread is how many bytes of a request body are drained if the handler leaves them unread.
	maxUnread = 256 << 10
	// maxAhead is how many bytes a client may send while it waits for a response. It is enough for one TLS record.
	maxAhead = 20 << 10

	// fewBytes is how many bytes a connection may receive before it needs a permit for each request header. Permits are
	// needed because parsing a header takes up to twenty times its size in memory. A normal TLS handshake stays below
	// this threshold. The bytes of earlier requests count too, because a pipelined header may have been buffered along
	// with them.
	fewBytes = 4 << 10
	// headerMemory is roughly how many bytes of memory the largest header takes while it is being parsed.
	headerMemory = 512 << 10
	// maxHeaders is the upper bound for the number of header permits.
	maxHeaders = 1024
)

// When a pool is full, it closes connections that have waited for their clients for longer than a grace period. The
// grace period depends on what the connection is waiting for.
const (
	// keepAliveGrace applies between a response and the next request.
	keepAliveGrace = time.Second
	// silentGrace applies to a new connection whose client hasn't sent anything yet.
	silentGrace = 3 * time.Second
	// incompleteGrace applies to an unfinished TLS handshake or header, and to the rest of a request body after the
	// response.
	incompleteGrace = 10 * time.Second
	// stallerGrace replaces silentGrace and incompleteGrace for an address that has recently stalled enough connections to
	// fill half of the pool. Otherwise that address could delay the requests of all new clients again and again.
	stallerGrace = 200 * time.Millisecond
)

// connections holds the limits for the connections of one or two listeners.
type connections struct {
	outcomes *outcome.Tracker // may be nil

	open     limits.Pool   // has one permit for each open connection
	headers  limits.Pool   // limits how many large headers are parsed at once; see fewBytes
	overflow limits.Pool   // holds the connections that arrive while open is full; see overflow.go
	batches  tlsbatch.Pool // the buffers for sending files over TLS
	stalls   stalls
	shed     func() // tries to free a connection when a new client is waiting and none is idle

	// An address with up to fleetSlots slots in the overflow pool counts as one machine of a fleet.
	fleetSlots int64
	slots      slotCounts
}

// newConnections returns limits for the given numbers of open connections, overflow slots and header permits. A single
// address may use all the connections, because it may be a proxy or a whole site behind NAT. However, that address is
// then the first to lose its idle connections when other clients arrive.
func newConnections(open, overflow, headers int64) *connections {
	return &connections{
		fleetSlots: min(machineConnections, overflow/2),
		slots:      slotCounts{bySource: make(map[string]int64)},
		open: limits.Pool{
			Size:     open,
			Share:    open,
			Patience: keepAliveGrace,
			Queue:    math.MaxInt, // the size of the overflow pool bounds the queue
			Wait:     math.MaxInt64,
		},
		overflow: limits.Pool{
			Size:     overflow,
			Share:    overflow,
			Patience: overflowGrace(overflow),
			Queue:    2, // up to two listeners share the pool, and each admits one connection at a time
			Wait:     math.MaxInt64,
		},
		headers: limits.Pool{
			Size:     headers,
			Share:    headers - headers/8,
			Patience: keepAliveGrace,
			Queue:    int(open),
			Wait:     headerTimeout,
		},
		stalls: stalls{limit: open / 2},
		shed:   func() {},
	}
}

// listener wraps l so that the limits apply to its connections. If withTLS is true, it also limits the bytes that a
// client can send to the TLS layer without any of them reaching the HTTP server.
func (s *connections) listener(l net.Listener, withTLS bool) net.Listener {
	ctx, cancel := context.WithCancel(context.Background())
	limited := &limitedListener{Listener: l, limits: s, ctx: ctx, cancel: cancel}

	if withTLS {
		return limits.BoundedListener(limited, limits.UnusedBytes)
	}
	return limited
}

// limitedListener hands out a connection only once it has a regular permit or an overflow slot for it. Until then,
// further clients wait in the kernel's accept queue.
type limitedListener struct {
	net.Listener
	limits *connections
	ctx    context.Context // is canceled when the listener is closed
	cancel context.CancelFunc
}

func (l *limitedListener) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	l.limits.outcomes.Request(outcome.Connections, outcome.Subject{}, err)
	if err != nil {
		return nil, err
	}

	address := httpguard.HostOf(raw.RemoteAddr().String())
	conn := &connection{
		Conn:       raw,
		out:        tlsbatch.Writer{Conn: raw, Pool: &l.limits.batches},
		listener:   l,
		source:     limits.SourceKey(address),
		quietSince: time.Now().Add(-acceptDelay),
	}

	if err := l.admit(conn); err != nil {
		_ = raw.Close()
		return nil, net.ErrClosed
	}

	conn.beginWait(silentGrace)
	return conn, nil
}

// admit gives a new connection a regular permit, or else an overflow slot. It fails only if the listener is closed.
func (l *limitedListener) admit(conn *connection) error {
	if conn.tryPermit() {
		return nil
	}
	return conn.enterOverflow()
}

// tryPermit takes a regular permit if that needs no waiting, and reports whether it did. It may close an idle
// connection to get the permit.
func (c *connection) tryPermit() bool {
	expired, cancel := context.WithCancel(context.Background())
	cancel()

	permit, err := c.listener.limits.open.Acquire(expired, c.source, 1, c)
	c.permit = permit
	return err == nil
}

func (l *limitedListener) Close() error {
	l.cancel()
	return l.Listener.Close()
}

// connection is a client connection that a limitedListener has accepted. It implements limits.Holder, so a full pool
// can close it while it is waiting for its client.
type connection struct {
	net.Conn
	out      tlsbatch.Writer // writes to Conn
	listener *limitedListener
	source   string              // the client's key in the pools
	bounded  *limits.BoundedConn // the layer between this connection and TLS; nil without TLS
	permit   *limits.Permit      // comes from the pool of open connections; nil while overflow is set
	overflow *overflowSlot       // is set while the connection is in the overflow pool

	wait      atomic.Pointer[clientWait]    // is nil while a handler is running
	received  atomic.Int64                  // the total number of bytes read
	written   atomic.Int64                  // the total number of bytes written with Write
	begun     atomic.Bool                   // the client has sent part of its next request
	parsed    atomic.Bool                   // the current request's header is complete
	deadlines atomic.Int64                  // counts down the calls of SetReadDeadline until the next request
	header    atomic.Pointer[limits.Permit] // the header permit, if the connection holds one

	quietSince time.Time    // the client can't have sent its current request before this time
	ahead      atomic.Int64 // how many bytes of the next Write have already been sent; see sendAhead

	// These fields belong to handshakeWatch. accepted is cleared once the first push or pull has been served.
	hasShakenHands    atomic.Bool
	offered, accepted atomic.Pointer[certificateOffer]
}

// clientWait records when a connection began waiting for its client, and which grace period applies.
type clientWait struct {
	since time.Time
	grace time.Duration
}

// owesRequest reports whether the client has yet to complete a request, as opposed to merely keeping the connection
// alive.
func (w *clientWait) owesRequest() bool { return w.grace != keepAliveGrace }

// connectionOf unwraps c down to its *connection. It returns nil if c doesn't come from a limitedListener.
func connectionOf(c net.Conn) *connection {
	if tlsConn, ok := c.(*tls.Conn); ok {
		c = tlsConn.NetConn()
	}
	if bounded, ok := c.(*limits.BoundedConn); ok {
		c = bounded.NetConn()
	}

	conn, _ := c.(*connection)
	return conn
}

type connectionKey struct{}

// withConnection is the http.Server.ConnContext hook. It makes the *connection available to the middleware.
func withConnection(ctx context.Context, c net.Conn) context.Context {
	conn := connectionOf(c)
	if conn == nil {
		return context.WithValue(ctx, rawConnKey{}, c)
	}

	if tlsConn, ok := c.(*tls.Conn); ok {
		conn.bounded, _ = tlsConn.NetConn().(*limits.BoundedConn)
	}

	return context.WithValue(ctx, connectionKey{}, conn)
}

// connectionChanged is the http.Server.ConnState hook. It starts the grace period for each state of a connection, and
// releases the connection's permits at the end.
func connectionChanged(c net.Conn, state http.ConnState) {
	conn := connectionOf(c)
	if conn == nil {
		return
	}

	conn.renewAllowance()

	switch state {
	case http.StateActive:
		// net/http responds to some requests without calling a handler, so the connection still counts as waiting until
		// trackConnection runs.
		conn.parsed.Store(true)
		conn.beginWait(incompleteGrace)

	case http.StateIdle:
		conn.quietSince = time.Now()
		conn.begun.Store(false)
		conn.parsed.Store(false)
		conn.deadlines.Store(2)
		conn.beginWait(keepAliveGrace)

	case http.StateClosed, http.StateHijacked:
		// A stall counts even if the client closes the connection before the pool does.
		conn.noteStall(silentGrace)
		conn.header.Load().Release()
		conn.permit.Release()
		conn.leaveOverflow()
	}
}

// trackConnection is middleware that marks a request's connection as busy while next runs, so that the connection pools
// don't close it.
func trackConnection(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn, ok := r.Context().Value(connectionKey{}).(*connection)
		if !ok {
			next.ServeHTTP(w, r)
			return
		}

		conn.parsed.Store(true)
		conn.wait.Store(nil)
		conn.header.Swap(nil).Release()

		var body *countedBody
		if conn.bounded != nil {
			if r.ContentLength == 0 {
				conn.bounded.Allow(maxAhead)
			} else {
				body = &countedBody{ReadCloser: r.Body, conn: conn, left: r.ContentLength}
				r.Body = body
			}
		}

		next.ServeHTTP(w, r)
		conn.beginWait(incompleteGrace)

		// Drain what the handler has left of a short body, so that the client gets the response and can reuse the connection.
		shouldDrain := body != nil && body.left <= maxUnread && r.Header.Get("Expect") == ""
		if shouldDrain {
			_, _ = io.CopyN(io.Discard, body, maxUnread)
		}
	})
}

// countedBody wraps a request body on a TLS connection. Each read counts as progress, and renews the number of bytes
// that the client may send; see renewAllowance.
type countedBody struct {
	io.ReadCloser
	conn *connection
	left int64 // the number of unread bytes; negative if the length is unknown
}

func (b *countedBody) Read(p []byte) (int, error) {
	// A larger read could use up the connection's allowance before it is renewed.
	const maxRead = limits.UnusedBytes / 4

	n, err := b.ReadCloser.Read(p[:min(len(p), maxRead)])
	b.left -= int64(n)
	b.conn.renewAllowance()
	return n, err
}

// renewAllowance lets a TLS client send another limits.UnusedBytes. It is called whenever the HTTP server has made
// progress.
func (c *connection) renewAllowance() {
	if c.bounded != nil {
		c.bounded.Allow(limits.UnusedBytes)
	}
}

// beginWait records that the connection is now waiting for its client. After the grace period, a full pool may close
// it.
func (c *connection) beginWait(grace time.Duration) {
	c.wait.Store(&clientWait{since: time.Now(), grace: grace})
}

// Read reads from the connection. If the bytes belong to a request header, Read may have to wait for a header permit
// before it returns them.
func (c *connection) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.received.Add(int64(n))
	if n == 0 || c.parsed.Load() {
		return n, err
	}

	if err := c.beginHeader(); err != nil {
		// After this type of error, net/http closes the connection without sending a response.
		return 0, &net.OpError{Op: "read", Err: err}
	}

	return n, err
}

// SetReadDeadline sets the deadline, and also detects pipelined requests. Such a request is already buffered, so it
// begins without a call of Read. However, net/http sets one deadline when a connection becomes idle, and a second one
// just before it parses the next request, so the second call marks the start of a request.
func (c *connection) SetReadDeadline(t time.Time) error {
	callsLeft := c.deadlines.Add(-1)
	if callsLeft == 0 {
		if err := c.beginHeader(); err != nil {
			c.End()
		}
	}

	return c.Conn.SetReadDeadline(t)
}

// beginHeader records that part of a request header has arrived, and waits for a header permit if the connection needs
// one.
func (c *connection) beginHeader() error {
	alreadyBegun := c.begun.Swap(true)
	if !alreadyBegun {
		c.beginWait(incompleteGrace)
	}

	needsPermit := c.received.Load() > fewBytes && c.header.Load() == nil
	if !needsPermit {
		return nil
	}

	permit, err := c.listener.limits.headers.Acquire(c.listener.ctx, c.source, 1, c)
	c.header.Store(permit)
	return err
}

func (c *connection) Write(p []byte) (int, error) {
	skip := min(int(c.ahead.Swap(0)), len(p))

	n, err := c.out.Write(p[skip:])
	n += skip
	c.written.Add(int64(n))
	return n, err
}

// ReadFrom forwards to the TCP connection, so that net/http can still use sendfile through this wrapper.
func (c *connection) ReadFrom(r io.Reader) (int64, error) {
	if tcp, ok := c.Conn.(io.ReaderFrom); ok {
		return tcp.ReadFrom(r)
	}
	return io.Copy(struct{ io.Writer }{c}, r)
}

// CloseWrite forwards to the TCP connection. net/http uses it to finish a response before it closes a connection that
// has unread data.
func (c *connection) CloseWrite() error {
	if tcp, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return tcp.CloseWrite()
	}
	return errors.ErrUnsupported
}

// delivered returns how many bytes the client has acknowledged. If the operating system doesn't report that, it returns
// the number of bytes written instead.
func (c *connection) delivered() int64 {
	return cmp.Or(limits.Delivered(c.Conn), c.written.Load())
}

// Idle implements limits.Holder by reporting how long the connection has waited for its client. The result is negative
// while a handler is running.
//
// The pools compare all connections against one threshold, keepAliveGrace. Idle therefore shifts the real waiting time,
// so that the result reaches that threshold just when the connection's own grace period expires.
func (c *connection) Idle(now time.Time) time.Duration {
	wait := c.wait.Load()
	if wait == nil {
		return -1
	}

	grace := wait.grace
	if wait.owesRequest() && c.listener.limits.stalls.many(c.source, now) {
		grace = stallerGrace
	}

	overdue := now.Sub(wait.since) - grace
	return keepAliveGrace + overdue
}

// noteStall is called when the connection is closed. It counts a stall against the client's address if the client had
// left a request unfinished for threshold or longer.
func (c *connection) noteStall(threshold time.Duration) {
	wait := c.wait.Swap(nil)
	stalled := wait != nil && wait.owesRequest() && time.Since(wait.since) >= threshold
	if stalled {
		c.listener.limits.stalls.note(c.source, time.Now())
	}
}

// End implements limits.Holder. It closes the TCP connection directly, because closing the TLS layer could block on the
// client. The kernel still delivers what it has buffered of the last response.
func (c *connection) End() {
	c.noteStall(stallerGrace)
	_ = c.Close()
}
