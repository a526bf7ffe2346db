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

	"pier/api/access"
	"pier/internal/limits"
)

const (
	maxUnread = 256 << 10 // bytes of a body that its handler didn't need
	maxAhead  = 20 << 10  // bytes that a client may send while it waits for an answer: one TLS record

	// An unfinished header takes up to twenty times its size. So a connection that has received more than fewBytes needs
	// one of maxHeaders places while it receives a header. A TLS handshake needs none. Earlier requests count, since
	// the buffers above the connection may hold a header that arrived with them.
	fewBytes     = 4 << 10
	headerMemory = 512 << 10
	maxHeaders   = 1024

	// When a pool of connections is full, it closes a connection only after one of these times.
	answeredPatience = time.Second      // since its last answer
	silentPatience   = 3 * time.Second  // if its client has sent nothing at all
	begunPatience    = 10 * time.Second // for its handshake, a header, or the rest of a request after the answer
	// stallerPatience replaces the last two for an address that has lately let half as many connections stall as the
	// pool has. Otherwise its further connections would hold up the kernel's queue, where all clients wait in one line.
	stallerPatience = 200 * time.Millisecond
)

// connections limits the connections of a listener.
type connections struct {
	open    limits.Pool
	headers limits.Pool // see fewBytes
	stalls  stalls
	shed    func() // called while a new client waits and no connection is idle
}

// newConnections returns limits under which one address may have all connections: it may be a proxy or a whole site.
// That address is the first to lose idle connections when others need room.
func newConnections(open, headers int64) *connections {
	return &connections{
		// Each of two listeners can have a connection that waits.
		open: limits.Pool{Size: open, Share: open, Patience: answeredPatience, Queue: 2, Wait: math.MaxInt64},
		headers: limits.Pool{
			Size: headers, Share: headers - headers/8, Patience: answeredPatience, Queue: int(open), Wait: headerTimeout,
		},
		stalls: stalls{limit: open / 2},
		shed:   func() {},
	}
}

// listener applies the limits to l. With TLS, it also limits how much a client can send that doesn't reach HTTP.
func (s *connections) listener(l net.Listener, withTLS bool) net.Listener {
	ctx, cancel := context.WithCancel(context.Background())
	l = &limitedListener{Listener: l, limits: s, ctx: ctx, cancel: cancel}
	if withTLS {
		return limits.BoundedListener(l, limits.UnusedBytes)
	}
	return l
}

// limitedListener accepts a connection when there is room for it. Until then, further clients wait in the kernel.
type limitedListener struct {
	net.Listener
	limits *connections
	ctx    context.Context // ends with Close
	cancel context.CancelFunc
}

func (l *limitedListener) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &connection{Conn: raw, listener: l, source: limits.SourceKey(access.HostOf(raw.RemoteAddr().String()))}
	if c.place, err = l.admit(c); err != nil {
		_ = raw.Close()
		return nil, net.ErrClosed
	}
	c.expect(silentPatience)
	return c, nil
}

// admit waits for a place for c, until the listener is closed.
func (l *limitedListener) admit(c *connection) (*limits.Permit, error) {
	for wait := time.Duration(0); ; wait = time.Second {
		ctx, cancel := context.WithTimeout(l.ctx, wait)
		place, err := l.limits.open.Acquire(ctx, c.source, 1, c)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) {
			return place, err
		}
		l.limits.shed()
	}
}

func (l *limitedListener) Close() error {
	l.cancel()
	return l.Listener.Close()
}

// connection is a connection of a limitedListener, and a limits.Holder.
type connection struct {
	net.Conn
	listener  *limitedListener
	source    string
	bounded   *limits.BoundedConn // the layer between this one and TLS, or nil
	place     *limits.Permit
	wait      atomic.Pointer[clientWait] // nil while a request is served
	received  atomic.Int64
	written   atomic.Int64
	begun     atomic.Bool                   // the client has sent a part of its next request
	parsed    atomic.Bool                   // the current request's header is complete
	deadlines atomic.Int64                  // see SetReadDeadline
	header    atomic.Pointer[limits.Permit] // see fewBytes
}

// clientWait is a connection's wait for its client.
type clientWait struct {
	since    time.Time
	patience time.Duration
}

// connectionOf returns the connection below the layers of c. It returns nil if the listener has no limits.
func connectionOf(c net.Conn) *connection {
	if t, ok := c.(*tls.Conn); ok {
		c = t.NetConn()
	}
	if b, ok := c.(*limits.BoundedConn); ok {
		c = b.NetConn()
	}
	conn, _ := c.(*connection)
	return conn
}

type connectionKey struct{}

// withConnection is the hook http.Server.ConnContext.
func withConnection(ctx context.Context, c net.Conn) context.Context {
	conn := connectionOf(c)
	if conn == nil {
		return ctx
	}
	if t, ok := c.(*tls.Conn); ok {
		conn.bounded, _ = t.NetConn().(*limits.BoundedConn)
	}
	return context.WithValue(ctx, connectionKey{}, conn)
}

// connectionChanged is the hook http.Server.ConnState.
func connectionChanged(c net.Conn, state http.ConnState) {
	conn := connectionOf(c)
	if conn == nil {
		return
	}
	conn.progressed()
	switch state {
	case http.StateNew:
	case http.StateActive: // only trackConnection ends the wait, since net/http answers some requests by itself
		conn.parsed.Store(true)
		conn.expect(begunPatience)
	case http.StateIdle:
		conn.begun.Store(false)
		conn.parsed.Store(false)
		conn.deadlines.Store(2)
		conn.expect(answeredPatience)
	default:
		conn.noteStall(silentPatience) // also if the client closes the connection before the pool does
		conn.header.Load().Release()
		conn.place.Release()
	}
}

// trackConnection calls next for a request. If next doesn't read the whole body, it reads the rest of a short one, so
// that the client gets the answer and can use the connection again. Meanwhile the connection waits for its client.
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
		var rest *countedBody
		if conn.bounded != nil && r.ContentLength == 0 {
			conn.bounded.Allow(maxAhead)
		} else if conn.bounded != nil {
			rest = &countedBody{ReadCloser: r.Body, conn: conn, left: r.ContentLength}
			r.Body = rest
		}
		next.ServeHTTP(w, r)
		conn.expect(begunPatience)
		if rest != nil && rest.left <= maxUnread && r.Header.Get("Expect") == "" {
			_, _ = io.CopyN(io.Discard, rest, maxUnread)
		}
	})
}

// countedBody is a request's body. After each read it allows the client to send more.
type countedBody struct {
	io.ReadCloser
	conn *connection
	left int64 // below 0 if the length isn't known
}

func (b *countedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p[:min(len(p), limits.UnusedBytes/4)]) // a larger read could exceed UnusedBytes
	b.left -= int64(n)
	b.conn.progressed()
	return n, err
}

// progressed lets the client send more.
func (c *connection) progressed() {
	if c.bounded != nil {
		c.bounded.Allow(limits.UnusedBytes)
	}
}

// expect begins a wait for the client.
func (c *connection) expect(patience time.Duration) { c.wait.Store(&clientWait{time.Now(), patience}) }

// Read notices when a request begins, and waits for a place for its header if it needs one.
func (c *connection) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.received.Add(int64(n))
	if n == 0 || c.parsed.Load() {
		return n, err
	}
	if err := c.beginHeader(); err != nil {
		return 0, &net.OpError{Op: "read", Err: err} // net/http closes the connection without an answer
	}
	return n, err
}

// SetReadDeadline notices a request that begins without a Read, because it arrived together with the last one. net/http
// sets one deadline for an idle connection, and the second just before it parses the next request.
func (c *connection) SetReadDeadline(t time.Time) error {
	if c.deadlines.Add(-1) == 0 && c.beginHeader() != nil {
		c.End()
	}
	return c.Conn.SetReadDeadline(t)
}

// beginHeader notes that a part of a request has arrived. It waits for a place in the pool of headers if necessary.
func (c *connection) beginHeader() error {
	if !c.begun.Swap(true) {
		c.expect(begunPatience)
	}
	if c.received.Load() <= fewBytes || c.header.Load() != nil {
		return nil
	}
	lease, err := c.listener.limits.headers.Acquire(c.listener.ctx, c.source, 1, c)
	c.header.Store(lease)
	return err
}

func (c *connection) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	c.written.Add(int64(n))
	return n, err
}

// ReadFrom keeps sendfile.
func (c *connection) ReadFrom(r io.Reader) (int64, error) {
	if tcp, ok := c.Conn.(io.ReaderFrom); ok {
		return tcp.ReadFrom(r)
	}
	return io.Copy(struct{ io.Writer }{c}, r)
}

// CloseWrite lets net/http end its answer before it closes a connection with unread data.
func (c *connection) CloseWrite() error {
	if tcp, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return tcp.CloseWrite()
	}
	return errors.ErrUnsupported
}

// delivered returns how many bytes the client has acknowledged. If the system doesn't say, those that it has accepted
// count.
func (c *connection) delivered() int64 { return cmp.Or(limits.Delivered(c.Conn), c.written.Load()) }

// Idle reaches the pools' patience when that of the connection ends. It is negative while a request is parsed.
func (c *connection) Idle(now time.Time) time.Duration {
	w := c.wait.Load()
	if w == nil {
		return -1
	}
	patience := w.patience
	if patience != answeredPatience && c.listener.limits.stalls.many(c.source, now) {
		patience = stallerPatience
	}
	return now.Sub(w.since) - patience + answeredPatience
}

// noteStall ends the wait for the client. It counts as a stall if the client has owed a request for the given time.
func (c *connection) noteStall(after time.Duration) {
	if w := c.wait.Swap(nil); w != nil && w.patience != answeredPatience && time.Since(w.since) >= after {
		c.listener.limits.stalls.note(c.source, time.Now())
	}
}

// End closes the connection below TLS, which would wait for the client. The kernel still sends the rest of an answer.
func (c *connection) End() {
	c.noteStall(stallerPatience)
	_ = c.Close()
}
