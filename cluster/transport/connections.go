package transport

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"pier/internal/model"
)

// trackedConn is a connection that is registered with its Port, so that the port can close it when the peer is removed
// or a secret is dropped.
type trackedConn struct {
	*tls.Conn
	port  *Port
	id    model.NodeID
	proto string
	// signers holds the fingerprints of the secrets behind this node's certificate and the peer's, in that order.
	signers [2]string
	writing sync.Mutex

	dialed   bool // whether this node is the client
	opened   time.Time
	tunnelTo model.NodeID // the member to which this node forwards the connection, if any; guarded by Port.mu

	// retired is set on Raft's connections when their route changes, because Raft would use them forever. The next
	// request then fails, and Raft dials again. Closing them at once could cut off a snapshot, or lose its response.
	retired atomic.Bool
	// awaitsResponse is true from a write until the next read.
	awaitsResponse atomic.Bool
	// wroteMuch is true if the latest write was a large one, so that the next may continue it. It is guarded by writing.
	wroteMuch      bool
	lastLargeWrite atomic.Int64 // when a large write last ended, in Unix nanoseconds
}

// followsRoute reports whether the connection has one of the protocols that take detours.
func (t *trackedConn) followsRoute() bool { return t.proto == ProtoPeer || t.proto == ProtoRaft }

// track completes and registers a connection that has finished its handshake with the given credentials. If one of its
// secrets was dropped or the port was closed during the handshake, the returned connection is already closed.
func (p *Port) track(tracked *trackedConn, credentials *trust) *trackedConn {
	state := tracked.ConnectionState()

	peerUsage := x509.ExtKeyUsageClientAuth
	if tracked.dialed {
		peerUsage = x509.ExtKeyUsageServerAuth
	}
	peerSigner, _ := credentials.signer(state, peerUsage) // Only a joining peer can lack a valid certificate.

	tracked.port = p
	tracked.id = nameOf(state)
	tracked.proto = state.NegotiatedProtocol
	tracked.signers = [2]string{credentials.ownSigner, peerSigner}
	tracked.opened = time.Now()

	p.mu.Lock()
	p.conns[tracked] = struct{}{}
	stillTrusted := p.trust.accepts(tracked.signers)
	p.mu.Unlock()

	if !stillTrusted || p.running.Err() != nil {
		_ = tracked.Close()
	}

	return tracked
}

// Close closes the underlying TCP connection directly. Sending a TLS close_notify alert could block on a dead peer.
func (t *trackedConn) Close() error {
	t.port.mu.Lock()
	delete(t.port.conns, t)
	t.port.mu.Unlock()

	return t.NetConn().Close()
}

// protocolListener is a net.Listener for the incoming connections of one ALPN protocol.
type protocolListener struct {
	addr    net.Addr
	conns   chan net.Conn
	running context.Context // canceled when this listener or the port is closed
	stop    context.CancelFunc
}

// Listener returns the listener for one of the port's protocols, such as ProtoRaft. Its connections have already
// completed the TLS handshake.
func (p *Port) Listener(proto string) net.Listener { return p.listeners[proto] }

// offer queues a connection for Accept, and blocks while the queue is full. If the listener is closed in the meantime,
// offer closes the connection.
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
