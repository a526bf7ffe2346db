package transport

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"pier/internal/limits"
	"pier/internal/model"
	"pier/internal/wait"
)

// The protocols of the port, by their ALPN names.
const (
	ProtoRaft   = "raft"
	ProtoPeer   = "peer"
	ProtoGossip = "gossip"
	ProtoJoin   = "join"
)

var protocols = []string{ProtoRaft, ProtoPeer, ProtoGossip, ProtoJoin}

// ErrOtherSecret means that the other side's certificate doesn't come from this cluster's secret.
var ErrOtherSecret = errors.New("it has another cluster secret")

// errOtherNode means that another node than the expected one answered at an address.
var errOtherNode = errors.New("another node answers at this address")

const (
	refusalLogInterval = 10 * time.Minute // between log messages about refused connections
	backlog            = 64
	fallbackDelay      = 250 * time.Millisecond // until the next address of a name is tried too, as in RFC 8305
)

// Network opens connections. Tests use a Network with faults instead of System.
type Network interface {
	Listen(address string) (net.Listener, error)
	ListenPacket(address string) (net.PacketConn, error)
	Dial(ctx context.Context, address string) (net.Conn, error)
	Lookup(ctx context.Context, host string) ([]netip.Addr, error)
}

// System returns the machine's own network.
func System() Network { return system{} }

type system struct{}

func (system) Listen(a string) (net.Listener, error)         { return net.Listen("tcp", a) }
func (system) ListenPacket(a string) (net.PacketConn, error) { return net.ListenPacket("udp", a) }
func (system) Dial(ctx context.Context, a string) (net.Conn, error) {
	d := net.Dialer{Timeout: handshakeTimeout, KeepAliveConfig: net.KeepAliveConfig{
		Enable: true, Idle: 3 * time.Second, Interval: time.Second, Count: 3, // as fast as the pings of HTTP/2
	}}
	return d.DialContext(ctx, "tcp", a)
}

func (system) Lookup(ctx context.Context, host string) ([]netip.Addr, error) {
	return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
}

// Config describes the port of a node.
type Config struct {
	ID      model.NodeID
	Listen  string
	Secrets Secrets
	Network Network
	// Resolver finds the addresses of names. If it is nil, the port has one of its own, without a file.
	Resolver *Resolver
	Logger   *slog.Logger
	// Admit is called after the handshake of an inbound connection, and returns an error to refuse it. nil admits all.
	Admit func(proto string, id model.NodeID) error
}

// Port listens on TCP and UDP, with the same port number. Safe for concurrent use.
type Port struct {
	cfg        Config
	tcp        net.Listener
	udp        net.PacketConn
	listeners  map[string]*protocolListener // by protocol
	running    context.Context              // until Close
	stop       context.CancelFunc
	refused    rate.Sometimes // limits log messages
	handshakes limits.Pool    // connections during their handshake
	batches    sync.Pool      // of *bufio.Writer

	mu    sync.Mutex
	trust *trust
	conns map[*trackedConn]struct{}
}

// New binds TCP and UDP to the same port number. For 0 it finds one that is free on both.
func New(cfg Config) (*Port, error) {
	t, err := newTrust(cfg.ID, cfg.Secrets)
	if err != nil {
		return nil, err
	}
	p := &Port{
		cfg: cfg, trust: t,
		listeners: make(map[string]*protocolListener), conns: make(map[*trackedConn]struct{}),
		refused:    rate.Sometimes{Interval: refusalLogInterval},
		handshakes: limits.Pool{Size: min(maxHandshakes, limits.OpenFiles()/16)},
	}
	p.batches.New = func() any { return bufio.NewWriterSize(nil, batchSize) }
	p.running, p.stop = context.WithCancel(context.Background())
	if cfg.Resolver == nil {
		p.cfg.Resolver = NewResolver(cfg.Network, "")
		context.AfterFunc(p.running, p.cfg.Resolver.Close)
	}
	p.tcp, err = p.cfg.Resolver.Bind(cfg.Listen, func(address string) (tcp net.Listener, err error) {
		tcp, p.udp, err = bind(cfg.Network, address)
		return tcp, err
	})
	if err != nil {
		p.stop()
		return nil, err
	}
	for _, proto := range protocols {
		l := &protocolListener{addr: p.tcp.Addr(), conns: make(chan net.Conn, backlog)}
		l.running, l.stop = context.WithCancel(p.running)
		p.listeners[proto] = l
	}
	return p, nil
}

func bind(n Network, address string) (net.Listener, net.PacketConn, error) {
	host, number, err := net.SplitHostPort(address)
	if err != nil {
		return nil, nil, fmt.Errorf("cluster address %q: %w", address, err)
	}
	var udpErr error
	for range 20 {
		tcp, err := n.Listen(address)
		if err != nil {
			return nil, nil, fmt.Errorf("listen for the cluster: %w", err)
		}
		bound := tcp.Addr().(*net.TCPAddr).Port
		udp, err := n.ListenPacket(net.JoinHostPort(host, strconv.Itoa(bound)))
		if err == nil {
			return tcp, udp, nil
		}
		_ = tcp.Close()
		if udpErr = err; number != "0" {
			break
		}
	}
	return nil, nil, fmt.Errorf("listen for the cluster's gossip: %w", udpErr)
}

// Addr returns the bound address.
func (p *Port) Addr() string { return p.tcp.Addr().String() }

// Resolver returns the resolver that the port dials with.
func (p *Port) Resolver() *Resolver { return p.cfg.Resolver }

// Packets returns the UDP side.
func (p *Port) Packets() net.PacketConn { return p.udp }

// Run accepts connections until ctx ends or Close is called. When it returns, its goroutines have ended.
func (p *Port) Run(ctx context.Context) error {
	stop := context.AfterFunc(ctx, p.Close)
	defer stop()
	var shakes sync.WaitGroup
	defer shakes.Wait()
	for {
		c, err := p.tcp.Accept()
		if err == nil {
			if lease, err := p.admitHandshake(c); err != nil {
				_ = c.Close()
				p.logRefusal(c.RemoteAddr(), "", err)
			} else {
				shakes.Go(func() { p.handshake(c, lease) })
			}
			continue
		}
		if p.running.Err() != nil {
			return nil
		}
		p.cfg.Logger.Warn("the cluster port can't accept a connection", "err", err)
		_ = wait.Sleep(p.running, 100*time.Millisecond)
	}
}

func (p *Port) logRefusal(from net.Addr, id model.NodeID, err error) {
	p.refused.Do(func() {
		p.cfg.Logger.Warn("refused a connection to the cluster port", "peer", id, "from", from.String(), "err", err)
	})
}

// Dial connects to a member. With an empty id it accepts any member at the address. It returns ErrOtherSecret if the
// node there has another cluster secret.
func (p *Port) Dial(ctx context.Context, proto string, id model.NodeID, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	defer context.AfterFunc(p.running, cancel)()
	routes, err := p.cfg.Resolver.Routes(ctx, address)
	if err != nil {
		return nil, err
	}
	conn, at, err := dialFirst(ctx, routes, func(ctx context.Context, to string) (net.Conn, error) {
		return p.dial(ctx, proto, id, to)
	})
	if err == nil {
		p.cfg.Resolver.confirm(address, at)
	}
	return conn, err
}

// dialFirst returns the first connection that opens. It tries the next route when one fails or takes long. If all fail,
// it returns the error of the first route.
func dialFirst(
	ctx context.Context, routes []netip.AddrPort, dial func(context.Context, string) (net.Conn, error),
) (conn net.Conn, at netip.Addr, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	conns, errs := make([]net.Conn, len(routes)), make([]error, len(routes))
	var dials sync.WaitGroup
	for i, route := range routes {
		failed := make(chan struct{})
		dials.Go(func() {
			if conns[i], errs[i] = dial(ctx, route.String()); errs[i] == nil {
				cancel()
			} else {
				close(failed)
			}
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
	err = errs[0]
	for i, c := range conns {
		if c != nil && conn == nil {
			conn, at, err = c, routes[i].Addr(), nil
		} else if c != nil {
			_ = c.Close()
		}
	}
	return conn, at, err
}

// dial connects to a member at an IP address.
func (p *Port) dial(ctx context.Context, proto string, id model.NodeID, address string) (net.Conn, error) {
	raw, err := p.cfg.Network.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	t := p.trusted()
	c := tls.Client(&batchConn{Conn: raw}, t.client(proto, id))
	if err := c.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return nil, fmt.Errorf("TLS handshake with %s: %w", address, err)
	}
	return p.track(c, id, t), nil
}

// DialJoin connects to a cluster to redeem an invite. It fails if the cluster's secret has another fingerprint.
func DialJoin(ctx context.Context, n Network, address, fingerprint string) (net.Conn, error) {
	raw, err := n.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	c := tls.Client(raw, pinned(fingerprint))
	if err := c.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return nil, fmt.Errorf("TLS handshake with %s: %w", address, err)
	}
	return c, nil
}

// Drop closes every connection with a node.
func (p *Port) Drop(id model.NodeID) {
	p.closeConns(func(c *trackedConn) bool { return c.id == id })
}

func (p *Port) trusted() *trust {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.trust
}

// Swap replaces the secrets for all further handshakes. It closes the connections that use a dropped secret.
func (p *Port) Swap(secrets Secrets) error {
	t, err := newTrust(p.cfg.ID, secrets)
	if err != nil {
		return err
	}
	p.mu.Lock()
	p.trust = t
	p.mu.Unlock()
	p.closeConns(func(c *trackedConn) bool { return !t.accepts(c.signers) })
	return nil
}

// Renew closes the connections of a protocol that don't use the first secret on both sides. New connections use it.
func (p *Port) Renew(proto string) {
	first := p.trusted().ownSigner
	p.closeConns(func(c *trackedConn) bool { return c.proto == proto && c.signers != [2]string{first, first} })
}

// ConnectionsUsing returns the number of open connections that use a secret.
func (p *Port) ConnectionsUsing(fingerprint string) int {
	return len(p.open(func(c *trackedConn) bool { return slices.Contains(c.signers[:], fingerprint) }))
}

// open returns the open connections that match.
func (p *Port) open(match func(*trackedConn) bool) []*trackedConn {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(slices.Collect(maps.Keys(p.conns)), func(c *trackedConn) bool { return !match(c) })
}

func (p *Port) closeConns(match func(*trackedConn) bool) {
	for _, c := range p.open(match) {
		_ = c.Close()
	}
}

// Close closes the port and all its connections. Run then returns.
func (p *Port) Close() {
	p.stop()
	_ = p.tcp.Close()
	_ = p.udp.Close()
	p.closeConns(func(*trackedConn) bool { return true })
}
