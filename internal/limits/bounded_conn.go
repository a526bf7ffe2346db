package limits

import (
	"errors"
	"net"
	"sync/atomic"
)

// ErrHandshake means that the peer of a BoundedConn has sent more bytes than it was allowed to.
var ErrHandshake = errors.New("the TLS handshake is too long")

// UnusedBytes is how many bytes a client may send on a TLS connection without the HTTP server making any progress. It
// is larger than an HTTP header plus one TLS record, so a well-behaved client never reaches it.
const UnusedBytes = 64 << 10

// BoundedConn wraps the connection underneath TLS, and limits how many bytes the peer can send until the next call of
// Allow.
//
// Without this limit, crypto/tls in Go 1.27 accepts handshake messages of 256 KiB from anyone, at any time. It buffers
// them and parses their certificates before it can verify them, which takes up to eighty times as much memory as the
// message.
type BoundedConn struct {
	net.Conn
	left   atomic.Int64 // how many more bytes may be read
	broken atomic.Bool  // a write has failed
}

// NewBoundedConn wraps c, and allows its peer to send limit bytes to begin with.
func NewBoundedConn(c net.Conn, limit int64) *BoundedConn {
	b := &BoundedConn{Conn: c}
	b.Allow(limit)
	return b
}

// Allow lets the peer send n bytes from now on, replacing the previous allowance. It is safe for concurrent use.
func (c *BoundedConn) Allow(n int64) { c.left.Store(n) }

// NetConn returns the underlying connection, to which the limit doesn't apply.
func (c *BoundedConn) NetConn() net.Conn { return c.Conn }

// Read reads from the connection. It returns ErrHandshake once the peer has used up its allowance.
func (c *BoundedConn) Read(p []byte) (int, error) {
	left := c.left.Load()
	if left <= 0 {
		return 0, ErrHandshake
	}

	n, err := c.Conn.Read(p[:min(int64(len(p)), left)])
	c.left.Add(-int64(n))
	return n, err
}

// Write writes to the connection. After one write has failed, all later writes return net.ErrClosed immediately. TLS
// can't recover from a failed write anyway, but tls.Conn.Close would still try to send an alert, and would wait five
// more seconds for a client that isn't reading.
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

// BoundedListener returns a listener that wraps each connection in a BoundedConn with an initial allowance of limit
// bytes.
func BoundedListener(l net.Listener, limit int64) net.Listener {
	return boundedListener{Listener: l, limit: limit}
}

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
