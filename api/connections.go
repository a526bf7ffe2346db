package api

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"pier/api/access"
	"pier/api/request"
	"pier/internal/limits"
)

const (
	maxConnections = 4096
	maxUnread      = 256 << 10 // bytes of a body that its handler didn't need
	maxAhead       = 20 << 10  // bytes that a client may send while it waits for an answer: one TLS record
	maxIdle        = 1024      // connections that wait for a request; their headers may take 500 MiB of memory
)

// TLSListener returns a listener for a server with HTTPS. It limits how much TLS data a client can send that doesn't
// reach the HTTP server.
func TLSListener(l net.Listener) net.Listener { return limits.BoundedListener(l, limits.UnusedBytes) }

// connections limits the connections of a server.
type connections struct {
	pool limits.Pool
	idle limits.Pool // connections that wait for a header, or for the rest of a body after its answer
	open sync.Map    // net.Conn to *connection
	// isProxy reports whether an address is a trusted proxy. Its connections are unlimited, since its requests count
	// against the limits of its clients.
	isProxy func(address string) bool
}

// changed is the hook http.Server.ConnState.
func (s *connections) changed(c net.Conn, state http.ConnState) {
	if state == http.StateNew {
		from := c.RemoteAddr().String()
		conn := &connection{Conn: c, source: limits.SourceKey(access.HostOf(from))}
		if t, ok := c.(*tls.Conn); ok {
			conn.bounded, _ = t.NetConn().(*limits.BoundedConn)
		}
		if conn.proxy = s.isProxy(from); !conn.proxy {
			conn.lease = conn.enter(&s.pool)
		}
		s.open.Store(c, conn)
	}
	v, ok := s.open.Load(c)
	if !ok {
		return
	}
	conn := v.(*connection)
	conn.progressed()
	switch state {
	case http.StateNew, http.StateIdle:
		conn.note(false)
		conn.wait(&s.idle)
	case http.StateActive: // it counts as idle until handler gets the request, since net/http answers some by itself
	default:
		s.open.Delete(c)
		conn.idle.Release()
		conn.lease.Release()
	}
}

type connectionKey struct{}

// context is the hook http.Server.ConnContext.
func (s *connections) context(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, connectionKey{}, c)
}

// handler calls next for a request. If next doesn't read the whole body, handler reads the rest of a short one, so that
// the client gets the answer and can use the connection again. Meanwhile the connection counts as idle.
func (s *connections) handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		v, ok := s.open.Load(r.Context().Value(connectionKey{}))
		if !ok {
			next.ServeHTTP(w, r)
			return
		}
		conn := v.(*connection)
		conn.note(true)
		conn.idle.Release()
		if r.ContentLength == 0 {
			if conn.bounded != nil {
				conn.bounded.Allow(maxAhead)
			}
			next.ServeHTTP(w, r)
			return
		}
		rest := &countedBody{ReadCloser: r.Body, conn: conn, left: r.ContentLength}
		if conn.bounded != nil {
			r.Body = rest
		}
		next.ServeHTTP(w, r)
		conn.note(false)
		conn.wait(&s.idle)
		if conn.bounded != nil && rest.left <= maxUnread && r.Header.Get("Expect") == "" {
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

// connection is a limits.Holder.
type connection struct {
	net.Conn
	source string
	proxy  bool // see connections.isProxy
	// bounded is the connection below TLS, or nil.
	bounded *limits.BoundedConn
	lease   *limits.Lease
	idle    *limits.Lease // while there is no request
	busy    atomic.Bool   // a request is being served
	since   atomic.Int64  // the last change of state, in Unix nanoseconds
}

// progressed lets the client send more.
func (c *connection) progressed() {
	if c.bounded != nil {
		c.bounded.Allow(limits.UnusedBytes)
	}
}

// note begins a new state: a request is being served, or the connection waits for the client.
func (c *connection) note(busy bool) {
	c.busy.Store(busy)
	c.since.Store(time.Now().UnixNano())
}

// wait takes a place in the pool of idle connections, unless the connection is a proxy's.
func (c *connection) wait(idle *limits.Pool) {
	c.idle.Release()
	if !c.proxy {
		c.idle = c.enter(idle)
	}
}

// enter takes a place in a pool. If the pool has none, it closes the connection.
func (c *connection) enter(p *limits.Pool) *limits.Lease {
	lease, err := p.Acquire(context.Background(), c.source, 1, c)
	if err != nil {
		c.End()
	}
	return lease
}

// Idle returns how long the connection has been idle. For a connection with a request, it returns a thousandth of the
// request's age.
func (c *connection) Idle(now time.Time) time.Duration {
	idle := max(0, now.Sub(time.Unix(0, c.since.Load())))
	if c.busy.Load() {
		return idle / 1000 // so that idle connections are closed first
	}
	return idle
}

// End closes the connection. If its state hasn't changed for request.Patience, End also discards unsent data, which the
// kernel would keep for minutes.
func (c *connection) End() {
	conn := c.Conn
	for { // closing TLS would wait for the client
		outer, ok := conn.(interface{ NetConn() net.Conn })
		if !ok {
			break
		}
		conn = outer.NetConn()
	}
	age := time.Since(time.Unix(0, c.since.Load()))
	if tcp, ok := conn.(interface{ SetLinger(int) error }); ok && age > request.Patience {
		_ = tcp.SetLinger(0)
	}
	_ = conn.Close()
}
