package limits

import (
	"errors"
	"net"
	"sync/atomic"
)

// ErrHandshake means that the other side sent too much before the next Allow.
var ErrHandshake = errors.New("the TLS handshake is too long")

// UnusedBytes is how many bytes a client may send over TLS while the HTTP server makes no progress with them. It is
// more than an HTTP header and a TLS record together.
const UnusedBytes = 64 << 10

// BoundedConn is a connection below TLS. Until the next Allow, the other side can send only a limited number of bytes.
// Without that, Go 1.26 accepts handshake messages of 256 KiB from anyone, at any time. It keeps them, and parses
// certificates before they can be checked, which takes up to eighty times as much memory.
type BoundedConn struct {
	net.Conn
	left   atomic.Int64
	broken atomic.Bool // a write has failed
}

// NewBoundedConn limits what c reads to a number of bytes.
func NewBoundedConn(c net.Conn, limit int64) *BoundedConn {
	b := &BoundedConn{Conn: c}
	b.Allow(limit)
	return b
}

// Allow sets how many more bytes the other side can send.
func (c *BoundedConn) Allow(n int64) { c.left.Store(n) }

// NetConn returns the connection without the limit.
func (c *BoundedConn) NetConn() net.Conn { return c.Conn }

// Read returns ErrHandshake once the other side has sent all the bytes that it may send.
func (c *BoundedConn) Read(p []byte) (int, error) {
	left := c.left.Load()
	if left <= 0 {
		return 0, ErrHandshake
	}
	n, err := c.Conn.Read(p[:min(int64(len(p)), left)])
	c.left.Add(-int64(n))
	return n, err
}

// Write returns net.ErrClosed at once after a write has failed. TLS can't continue then, but its Close sends an alert,
// and would wait five more seconds for a client that doesn't read.
func (c *BoundedConn) Write(p []byte) (int, error) {
	if c.broken.Load() {
		return 0, net.ErrClosed
	}
	n, err := c.Conn.Write(p)
	if err != nil {
		c.broken.Store(true)
	}
	return n, err
}

// BoundedListener returns a listener that makes each connection a BoundedConn.
func BoundedListener(l net.Listener, limit int64) net.Listener { return boundedListener{l, limit} }

type boundedListener struct {
	net.Listener
	limit int64
}

func (l boundedListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return NewBoundedConn(c, l.limit), nil
}
