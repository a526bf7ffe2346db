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
	handshakeTimeout = 10 * time.Second
	// maxHandshakes limits the number of incoming handshakes in progress. The limit is lower if it would take more than a
	// sixteenth of the process's file descriptors. A single source address may use half of the limit.
	maxHandshakes = 256
	// maxHandshakeBytes limits how much a peer may send during the handshake. Real nodes send about 3 KiB.
	maxHandshakeBytes = 16 << 10
)

// admitHandshake reserves a handshake slot for a new connection, without blocking. If no slot is free, it closes the
// oldest connection of the source address that holds the most slots. Connections must be admitted in the order in which
// they arrive, or an old connection could displace a newer one.
func (p *Port) admitHandshake(raw net.Conn) (*limits.Permit, error) {
	host, _, _ := net.SplitHostPort(raw.RemoteAddr().String())
	return p.handshakes.Acquire(p.running, limits.SourceKey(host), 1, limits.NewConn(raw))
}

// handshake performs the server side of the TLS handshake, releases the handshake slot, and passes the connection to
// the listener for the negotiated protocol. It serves a detour itself.
func (p *Port) handshake(raw net.Conn, permit *limits.Permit) {
	ctx, cancel := context.WithTimeout(p.running, handshakeTimeout)
	defer cancel()
	stopTimeout := context.AfterFunc(ctx, func() { _ = raw.Close() })

	trust := p.trusted()
	limited := limits.NewBoundedConn(raw, maxHandshakeBytes)
	conn := tls.Server(p.newBatchConn(limited), trust.server())
	err := conn.HandshakeContext(ctx)
	limited.Allow(math.MaxInt64)
	permit.Release()

	aborted := !stopTimeout()
	if aborted || err != nil {
		_ = raw.Close()
		p.logRefusal(raw.RemoteAddr(), "", err)
		return
	}

	proto := conn.ConnectionState().NegotiatedProtocol
	listener := p.listeners[proto]
	if listener == nil {
		_ = conn.Close()
		return
	}

	id := nameOf(conn.ConnectionState())
	if proto != ProtoJoin && p.cfg.Admit != nil {
		if err := p.cfg.Admit(proto, id); err != nil {
			_ = conn.Close()
			p.logRefusal(raw.RemoteAddr(), id, err)
			return
		}
	}

	tracked := p.track(&trackedConn{Conn: conn}, trust)
	if proto != ProtoDetour {
		listener.offer(tracked)
		return
	}

	if err := p.serveDetour(tracked); err != nil {
		_ = tracked.Close()
		p.cfg.Logger.Debug("can't provide a detour", "peer", id, "err", err)
	}
}
