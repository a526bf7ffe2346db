package transport

import (
	"context"
	"crypto/tls"
	"net"
	"sync"

	"pier/internal/model"
)

// trackedConn is a connection that the port can close.
type trackedConn struct {
	*tls.Conn
	port  *Port
	id    model.NodeID
	proto string
	// signers has the fingerprints of the secrets that signed this node's and the peer's certificate.
	signers [2]string
	writing sync.Mutex
}

// track registers a connection whose handshake used t. It closes the connection if a secret was dropped meanwhile.
func (p *Port) track(c *tls.Conn, id model.NodeID, t *trust) net.Conn {
	state := c.ConnectionState()
	if id == "" {
		id = nameOf(state)
	}
	k := &trackedConn{Conn: c, port: p, id: id, proto: state.NegotiatedProtocol, signers: [2]string{t.ownSigner, t.signer(state)}}
	p.mu.Lock()
	p.conns[k] = struct{}{}
	known := p.trust.accepts(k.signers)
	p.mu.Unlock()
	if !known || p.running.Err() != nil {
		_ = k.Close()
	}
	return k
}

// Close closes the connection at once. A TLS close message could wait for a dead peer.
func (t *trackedConn) Close() error {
	t.port.mu.Lock()
	delete(t.port.conns, t)
	t.port.mu.Unlock()
	return t.NetConn().Close()
}

// protocolListener is one protocol's net.Listener.
type protocolListener struct {
	addr    net.Addr
	conns   chan net.Conn
	running context.Context // until this listener or the port is closed
	stop    context.CancelFunc
}

// Listener returns the listener of a protocol.
func (p *Port) Listener(proto string) net.Listener { return p.listeners[proto] }

func (l *protocolListener) offer(c net.Conn) {
	select {
	case l.conns <- c:
	case <-l.running.Done():
		_ = c.Close()
	}
}

func (l *protocolListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.running.Done():
		return nil, net.ErrClosed
	}
}

func (l *protocolListener) Close() error {
	l.stop()
	return nil
}

func (l *protocolListener) Addr() net.Addr { return l.addr }
