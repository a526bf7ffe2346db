package transport

import (
	"context"
	"crypto/tls"
	"math"
	"net"
	"time"

	"pier/internal/limits"
)

const (
	handshakeTimeout  = 10 * time.Second
	maxHandshakes     = 256      // or a 16th of the file descriptors; one address gets half
	maxHandshakeBytes = 16 << 10 // bytes that a peer may send; nodes send 3 KiB
)

// admitHandshake reserves a slot for the handshake of raw. If none is free, it closes the oldest connection of the
// address that has most. It doesn't wait. It must be called in the order in which connections arrive, or old
// connections could displace a newer one.
func (p *Port) admitHandshake(raw net.Conn) (*limits.Permit, error) {
	from, _, _ := net.SplitHostPort(raw.RemoteAddr().String())
	return p.handshakes.Acquire(p.running, limits.SourceKey(from), 1, limits.NewConn(raw))
}

// handshake does the TLS handshake and passes the connection to the listener of its protocol.
func (p *Port) handshake(raw net.Conn, lease *limits.Permit) {
	ctx, cancel := context.WithTimeout(p.running, handshakeTimeout)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	t := p.trusted()
	limited := limits.NewBoundedConn(raw, maxHandshakeBytes)
	c := tls.Server(&batchConn{Conn: limited}, t.server())
	err := c.HandshakeContext(ctx)
	limited.Allow(math.MaxInt64)
	lease.Release()
	if !stop() || err != nil {
		_ = raw.Close()
		p.logRefusal(raw.RemoteAddr(), "", err)
		return
	}
	proto := c.ConnectionState().NegotiatedProtocol
	id := nameOf(c.ConnectionState())
	l := p.listeners[proto]
	if l == nil {
		_ = c.Close()
		return
	}
	if proto != ProtoJoin && p.cfg.Admit != nil {
		if err := p.cfg.Admit(proto, id); err != nil {
			_ = c.Close()
			p.logRefusal(raw.RemoteAddr(), id, err)
			return
		}
	}
	l.offer(p.track(c, id, t))
}
