package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"pier/internal/limits"
	"pier/internal/model"
	"pier/internal/tlsbatch"
	"pier/internal/wait"
)

// These are the ALPN names of the protocols that share the cluster port.
const (
	ProtoRaft   = "raft"   // Raft's own RPCs
	ProtoPeer   = "peer"   // HTTP requests between nodes
	ProtoGossip = "gossip" // the TCP streams of memberlist
	ProtoJoin   = "join"   // requests from new nodes that redeem an invite
	ProtoDetour = "detour" // carries another connection around a broken link
)

var protocols = []string{ProtoRaft, ProtoPeer, ProtoGossip, ProtoJoin, ProtoDetour}

// ErrOtherSecret means that the peer's certificate wasn't issued under any of this node's cluster secrets.
var ErrOtherSecret = errors.New("the peer has a different cluster secret")

// errOtherNode means that the node at an address has a different ID than the caller expected.
var errOtherNode = errors.New("another node answers at this address")

const (
	// refusalLogInterval is the minimum time between two log messages about rejected connections.
	refusalLogInterval = 10 * time.Minute
	// backlog is the number of established connections per protocol that can be queued for Accept.
	backlog = 64
	// fallbackDelay is how long a dial waits before it also tries the host's next IP address, as in RFC 8305.
	fallbackDelay = 250 * time.Millisecond
	// bindAttempts is how many random port numbers are tried in order to find one that is free for both TCP and UDP.
	bindAttempts = 20
)

// Network opens sockets and looks up host names. Production code uses System; tests substitute a network that can
// inject faults.
type Network interface {
	Listen(address string) (net.Listener, error)
	ListenPacket(address string) (net.PacketConn, error)
	Dial(ctx context.Context, address string) (net.Conn, error)
	Lookup(ctx context.Context, host string) ([]netip.Addr, error)
}

// System returns the Network that uses the operating system's sockets and DNS resolver.
func System() Network { return system{} }

type system struct{}

func (system) Listen(address string) (net.Listener, error) {
	cfg := net.ListenConfig{Control: retransmitPromptly}
	cfg.SetMultipathTCP(false) // Multipath connections wouldn't inherit the option from the listener.

	return cfg.Listen(context.Background(), "tcp", address)
}

func (system) ListenPacket(address string) (net.PacketConn, error) {
	return net.ListenPacket("udp", address)
}

func (system) Dial(ctx context.Context, address string) (net.Conn, error) {
	dialer := net.Dialer{
		Timeout: handshakeTimeout,
		Control: retransmitPromptly,
		// These settings detect a dead peer as quickly as the HTTP/2 pings between nodes do.
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 3 * time.Second, Interval: time.Second, Count: 3},
	}

	return dialer.DialContext(ctx, "tcp", address)
}

func (system) Lookup(ctx context.Context, host string) ([]netip.Addr, error) {
	return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
}

// Config holds the settings of a node's cluster port.
type Config struct {
	ID      model.NodeID
	Listen  string // the host:port address to bind
	Secrets Secrets
	Network Network
	// Resolver resolves host names. If it is nil, the port creates one that remembers addresses only in memory.
	Resolver *Resolver
	Logger   *slog.Logger
	// Admit is called after the TLS handshake of an incoming connection, and rejects the connection by returning an error.
	// It isn't called for ProtoJoin. If it is nil, every node that has the secret is admitted.
	Admit func(proto string, id model.NodeID) error
	// MemberAddress returns the host:port address of a current member, and an error for any other node. If it is nil, the
	// port takes no part in detours.
	MemberAddress func(id model.NodeID) (string, error)
}

// Port is a node's cluster port. It listens for TCP and UDP on the same port number, and dials other nodes. It is safe
// for concurrent use.
type Port struct {
	cfg        Config
	tcp        net.Listener
	udp        net.PacketConn
	listeners  map[string]*protocolListener // keyed by ALPN protocol name
	running    context.Context              // canceled by Close
	stop       context.CancelFunc
	refused    rate.Sometimes // rate-limits the log messages about rejected connections
	handshakes limits.Pool    // limits the number of incoming TLS handshakes in progress
	batches    tlsbatch.Pool  // the buffers for large writes
	routes     sync.Map       // maps a member's ID to its *route

	mu    sync.Mutex
	trust *trust
	conns map[*trackedConn]struct{}
}

// New binds a TCP and a UDP socket to cfg.Listen. If the port number is 0, New picks a port that is free for both. New
// fails if cfg.Secrets is empty or the address can't be bound. Connections are accepted once Run is called.
func New(cfg Config) (*Port, error) {
	trust, err := newTrust(cfg.ID, cfg.Secrets)
	if err != nil {
		return nil, err
	}

	p := &Port{
		cfg:        cfg,
		trust:      trust,
		listeners:  make(map[string]*protocolListener),
		conns:      make(map[*trackedConn]struct{}),
		refused:    rate.Sometimes{Interval: refusalLogInterval},
		handshakes: limits.Pool{Size: min(maxHandshakes, limits.OpenFiles()/16)},
	}
	p.running, p.stop = context.WithCancel(context.Background())

	if cfg.MemberAddress == nil {
		p.cfg.MemberAddress = func(model.NodeID) (string, error) { return "", errors.ErrUnsupported }
	}
	if cfg.Resolver == nil {
		p.cfg.Resolver = NewResolver(cfg.Network, "")
		context.AfterFunc(p.running, p.cfg.Resolver.Close)
	}

	p.tcp, err = p.cfg.Resolver.Bind(cfg.Listen, func(address string) (net.Listener, error) {
		tcp, udp, err := bind(cfg.Network, address)
		p.udp = udp
		return tcp, err
	})
	if err != nil {
		p.stop()
		return nil, err
	}

	for _, proto := range protocols {
		listener := &protocolListener{addr: p.tcp.Addr(), conns: make(chan net.Conn, backlog)}
		listener.running, listener.stop = context.WithCancel(p.running)
		p.listeners[proto] = listener
	}

	return p, nil
}

// bind opens a TCP listener and a UDP socket with the same port number.
func bind(network Network, address string) (net.Listener, net.PacketConn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, nil, fmt.Errorf("cluster address %q: %w", address, err)
	}

	attempts := 1
	if port == "0" {
		attempts = bindAttempts
	}

	var udpErr error
	for range attempts {
		tcp, err := network.Listen(address)
		if err != nil {
			return nil, nil, fmt.Errorf("listen on the cluster port (TCP): %w", err)
		}

		boundPort := tcp.Addr().(*net.TCPAddr).Port
		udp, err := network.ListenPacket(net.JoinHostPort(host, strconv.Itoa(boundPort)))
		if err == nil {
			return tcp, udp, nil
		}

		_ = tcp.Close()
		udpErr = err
	}

	return nil, nil, fmt.Errorf("listen on the cluster port (UDP): %w", udpErr)
}

// Addr returns the host:port address to which the port is bound.
func (p *Port) Addr() string { return p.tcp.Addr().String() }

// Resolver returns the resolver that the port uses for host names.
func (p *Port) Resolver() *Resolver { return p.cfg.Resolver }

// Packets returns the port's UDP socket, which carries gossip.
func (p *Port) Packets() net.PacketConn { return p.udp }

// Run accepts connections until ctx is canceled or Close is called, and then waits for its goroutines to exit. It logs
// and retries errors from Accept, and always returns nil.
func (p *Port) Run(ctx context.Context) error {
	stop := context.AfterFunc(ctx, p.Close)
	defer stop()

	var handshakes sync.WaitGroup
	defer handshakes.Wait()

	for {
		conn, err := p.tcp.Accept()
		if err != nil {
			if p.running.Err() != nil {
				return nil
			}

			p.cfg.Logger.Warn("the cluster port can't accept a connection", "err", err)
			_ = wait.Sleep(p.running, 100*time.Millisecond)
			continue
		}

		permit, err := p.admitHandshake(conn)
		if err != nil {
			_ = conn.Close()
			p.logRefusal(conn.RemoteAddr(), "", err)
			continue
		}

		handshakes.Go(func() { p.handshake(conn, permit) })
	}
}

func (p *Port) logRefusal(from net.Addr, id model.NodeID, err error) {
	p.refused.Do(func() {
		p.cfg.Logger.Warn("refused a connection to the cluster port", "peer", id, "from", from.String(), "err", err)
	})
}

// Dial opens a TLS connection for the given protocol to the node at a host:port address. It fails if that node doesn't
// have the given ID; an empty ID accepts any node. Dial returns ErrOtherSecret if the node has a different cluster
// secret. It always uses the direct link; see also DialMember.
func (p *Port) Dial(ctx context.Context, proto string, id model.NodeID, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()

	stop := context.AfterFunc(p.running, cancel)
	defer stop()

	routes, err := p.cfg.Resolver.Routes(ctx, address)
	if err != nil {
		return nil, err
	}

	conn, route, err := dialFirst(ctx, routes, func(ctx context.Context, route netip.AddrPort) (net.Conn, error) {
		return p.dial(ctx, proto, id, route.String())
	})
	if err != nil {
		return nil, err
	}

	p.cfg.Resolver.confirm(address, route.Addr())
	return conn, nil
}

// dialFirst dials the routes in order, and returns the first successful connection and its route. It starts on the
// next route as soon as the previous one has failed or has taken fallbackDelay. If all routes fail, it returns the
// error of the first one.
func dialFirst[Route any](
	ctx context.Context, routes []Route, dial func(context.Context, Route) (net.Conn, error),
) (net.Conn, Route, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	conns := make([]net.Conn, len(routes))
	errs := make([]error, len(routes))

	var dials sync.WaitGroup
	for i, route := range routes {
		failed := make(chan struct{})
		dials.Go(func() {
			conns[i], errs[i] = dial(ctx, route)
			if errs[i] != nil {
				close(failed)
				return
			}
			cancel()
		})

		select {
		case <-failed:
		case <-time.After(fallbackDelay):
		case <-ctx.Done():
		}
		if ctx.Err() != nil {
			break
		}
	}
	dials.Wait()

	winner := slices.IndexFunc(conns, func(conn net.Conn) bool { return conn != nil })
	if winner < 0 {
		return nil, routes[0], errs[0]
	}

	// Other dials may have succeeded before they noticed the cancellation.
	for _, conn := range conns[winner+1:] {
		if conn != nil {
			_ = conn.Close()
		}
	}

	return conns[winner], routes[winner], nil
}

// dial connects to a single resolved address and performs the TLS handshake.
func (p *Port) dial(ctx context.Context, proto string, id model.NodeID, address string) (net.Conn, error) {
	raw, err := p.cfg.Network.Dial(ctx, address)
	if err != nil {
		return nil, err
	}

	return p.secure(ctx, raw, proto, id)
}

// secure performs the client side of the TLS handshake. It closes raw if the handshake fails.
func (p *Port) secure(ctx context.Context, raw net.Conn, proto string, id model.NodeID) (net.Conn, error) {
	trust := p.trusted()
	conn := tls.Client(p.newBatchConn(raw), trust.client(proto, id))
	if err := conn.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return nil, fmt.Errorf("TLS handshake with %s: %w", raw.RemoteAddr(), err)
	}

	return p.track(&trackedConn{Conn: conn, dialed: true}, trust), nil
}

// DialJoin connects to a cluster member in order to redeem an invite, which doesn't require the cluster's secret. It
// fails unless the member's certificate was issued under the secret with the given fingerprint.
func DialJoin(ctx context.Context, network Network, address, fingerprint string) (net.Conn, error) {
	raw, err := network.Dial(ctx, address)
	if err != nil {
		return nil, err
	}

	conn := tls.Client(raw, pinned(fingerprint))
	if err := conn.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return nil, fmt.Errorf("TLS handshake with %s: %w", address, err)
	}

	return conn, nil
}

// Drop closes all incoming and outgoing connections with the given node, and the tunnels that lead to it.
func (p *Port) Drop(id model.NodeID) {
	p.closeConns(func(c *trackedConn) bool { return c.id == id || c.tunnelTo == id })
}

// trusted returns the TLS credentials for new connections.
func (p *Port) trusted() *trust {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.trust
}

// Swap replaces the secrets for all future handshakes, and closes the connections that were authenticated with a secret
// that is no longer in the list. It fails if secrets is empty.
func (p *Port) Swap(secrets Secrets) error {
	trust, err := newTrust(p.cfg.ID, secrets)
	if err != nil {
		return err
	}

	p.mu.Lock()
	p.trust = trust
	p.mu.Unlock()

	p.closeConns(func(c *trackedConn) bool { return !trust.accepts(c.signers) })
	return nil
}

// Renew closes each connection of the given protocol unless both sides were authenticated with the current signing
// secret. The nodes then reconnect using that secret.
func (p *Port) Renew(proto string) {
	current := p.trusted().ownSigner
	p.closeConns(func(c *trackedConn) bool { return c.proto == proto && c.signers != [2]string{current, current} })
}

// ConnectionsUsing returns the number of open connections on which either side was authenticated with the secret that
// has the given fingerprint.
func (p *Port) ConnectionsUsing(fingerprint string) int {
	usesSecret := func(c *trackedConn) bool { return slices.Contains(c.signers[:], fingerprint) }
	return len(p.open(usesSecret))
}

// open returns the open connections for which match returns true.
func (p *Port) open(match func(*trackedConn) bool) []*trackedConn {
	p.mu.Lock()
	defer p.mu.Unlock()

	var matching []*trackedConn
	for conn := range p.conns {
		if match(conn) {
			matching = append(matching, conn)
		}
	}

	return matching
}

func (p *Port) closeConns(match func(*trackedConn) bool) { closeAll(p.open(match)) }

func closeAll(conns []*trackedConn) {
	for _, conn := range conns {
		_ = conn.Close()
	}
}

// Close closes the port's sockets and all its connections, which makes Run return.
func (p *Port) Close() {
	p.stop()
	_ = p.tcp.Close()
	_ = p.udp.Close()
	p.closeConns(func(*trackedConn) bool { return true })
}
