package faultnet

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"
)

var (
	errCut     = errors.New("the link is cut")
	errRefused = errors.New("the link refuses connections")
)

// View is the network as one node or client sees it. An address is host:port, or the absolute path of a Unix socket.
type View struct {
	net  *Net
	node string
	ip   netip.Addr
}

// From returns a copy of the view whose connections come from the given IP address. It panics if ip is invalid.
func (v *View) From(ip string) *View {
	return &View{net: v.net, node: v.node, ip: netip.MustParseAddr(ip)}
}

// Transport returns a new HTTP transport that dials through v. Close its idle connections before the test ends.
func (v *View) Transport() *http.Transport { return &http.Transport{DialContext: v.DialContext} }

// Listen opens a listener, on a free port if the address has port 0. If the address is taken, the error wraps
// syscall.EADDRINUSE.
func (v *View) Listen(address string) (net.Listener, error) {
	n := v.net
	n.mu.Lock()
	defer n.mu.Unlock()

	var addr net.Addr = &net.UnixAddr{Net: "unix", Name: address}
	if !filepath.IsAbs(address) {
		bound, err := n.bind(address)
		if err != nil {
			return nil, &net.OpError{Op: "listen", Net: "tcp", Err: err}
		}
		addr = net.TCPAddrFromAddrPort(bound)
	}

	if _, taken := find(n.listeners, addr.String()); taken {
		return nil, opError("listen", addr, os.NewSyscallError("bind", syscall.EADDRINUSE))
	}

	lis := &listener{net: n, addr: addr}
	n.listeners[addr.String()] = lis
	n.owners[addr.String()] = v.node
	return lis, nil
}

// DialContext adapts Dial to the signature that http.Transport expects, and returns the same errors.
func (v *View) DialContext(ctx context.Context, _, address string) (net.Conn, error) {
	return v.Dial(ctx, address)
}

// Dial opens a connection, which is a *Conn. If nothing listens at the address, the error wraps syscall.ECONNREFUSED.
// If the link is cut, Dial fails after a second, or earlier if ctx ends.
func (v *View) Dial(ctx context.Context, address string) (net.Conn, error) {
	n := v.net
	n.mu.Lock()
	defer n.mu.Unlock()

	local, remote, err := v.endpoints(address)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}

	owner, _ := find(n.owners, remote.String())
	l := link{v.node, owner}
	if err := n.cross(ctx, l); err != nil {
		return nil, opError("dial", remote, err)
	}

	lis, ok := find(n.listeners, remote.String())
	if !ok {
		return nil, opError("dial", remote, os.NewSyscallError("connect", syscall.ECONNREFUSED))
	}

	conn, accepted := n.connect(l, local, remote)
	lis.backlog = append(lis.backlog, accepted)
	lis.changed.notify()
	return conn, nil
}

// endpoints returns the addresses of both ends of a new connection to address. The caller must hold the network's lock.
func (v *View) endpoints(address string) (local, remote net.Addr, err error) {
	if filepath.IsAbs(address) {
		return &net.UnixAddr{Net: "unix", Name: "@"}, &net.UnixAddr{Net: "unix", Name: address}, nil
	}

	to, err := resolve(address)
	if err != nil {
		return nil, nil, err
	}
	if to.Addr().IsUnspecified() {
		to = netip.AddrPortFrom(loopback(), to.Port())
	}

	// Outgoing connections cycle through the upper half of the port range.
	const half = 1 << 15
	v.net.dials++
	from := netip.AddrPortFrom(v.ip, uint16(half+v.net.dials%half))

	return net.TCPAddrFromAddrPort(from), net.TCPAddrFromAddrPort(to), nil
}

// cross simulates the TCP handshake on a link. It waits as long as the handshake would take, and returns an error if a
// fault prevents the connection.
func (n *Net) cross(ctx context.Context, l link) error {
	if n.faults.cut[l] || n.faults.cut[l.back()] {
		n.sleep(ctx, time.Second)
		return errCut
	}

	n.sleep(ctx, Latency+n.faults.delay[l]+2*n.faults.distance[l])
	for ctx.Err() == nil && n.faults.isFrozen(l) {
		n.wait(&n.changed, ctx.Done())
	}

	blocked := n.faults.blocked[l.to] && l.from != client
	if blocked || n.faults.refused[l] {
		return errRefused
	}
	return ctx.Err()
}

// sleep releases n.mu until d has passed or ctx has ended.
func (n *Net) sleep(ctx context.Context, d time.Duration) {
	end := time.Now().Add(d)
	for ctx.Err() == nil && !passed(end) {
		n.wait(&n.changed, ctx.Done(), end)
	}
}

func loopback() netip.Addr { return netip.AddrFrom4([4]byte{127, 0, 0, 1}) }

// bind resolves a listen address, and replaces port 0 with a free port.
func (n *Net) bind(address string) (netip.AddrPort, error) {
	resolved, err := resolve(address)
	if err != nil {
		return netip.AddrPort{}, err
	}

	if resolved.Port() == 0 {
		return netip.AddrPortFrom(resolved.Addr(), n.newPort()), nil
	}
	return resolved, nil
}

// resolve parses host:port, where host is empty, localhost or an IP address. All wildcard addresses become [::].
func resolve(address string) (netip.AddrPort, error) {
	host, number, err := net.SplitHostPort(address)
	if err != nil {
		return netip.AddrPort{}, err
	}

	port, err := strconv.ParseUint(number, 10, 16)
	if err != nil {
		return netip.AddrPort{}, err
	}

	ip, err := netip.ParseAddr(host)
	switch {
	case host == "localhost":
		ip = loopback()
	case host == "" || ip.IsUnspecified():
		ip = netip.IPv6Unspecified()
	case err != nil:
		return netip.AddrPort{}, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	}
	return netip.AddrPortFrom(ip.Unmap(), uint16(port)), nil
}

// find returns the entry for an address, and falls back to the wildcard address with the same port.
func find[T any](byAddress map[string]T, address string) (T, bool) {
	entry, ok := byAddress[address]
	if ok {
		return entry, true
	}

	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return entry, false // A Unix socket has no port.
	}

	entry, ok = byAddress["[::]:"+port]
	return entry, ok
}

func opError(op string, addr net.Addr, err error) error {
	return &net.OpError{Op: op, Net: addr.Network(), Addr: addr, Err: err}
}

type listener struct {
	net     *Net
	addr    net.Addr
	backlog []*Conn
	closed  bool
	changed signal
}

func (l *listener) Addr() net.Addr { return l.addr }

func (l *listener) Accept() (net.Conn, error) {
	l.net.mu.Lock()
	defer l.net.mu.Unlock()

	for !l.closed && len(l.backlog) == 0 {
		l.net.wait(&l.changed, nil)
	}
	if l.closed {
		return nil, opError("accept", l.addr, net.ErrClosed)
	}

	c := l.backlog[0]
	l.backlog = l.backlog[1:]
	return c, nil
}

// Close stops listening, and resets the connections that haven't been accepted yet.
func (l *listener) Close() error {
	l.net.mu.Lock()
	defer l.net.mu.Unlock()

	if l.closed {
		return opError("close", l.addr, net.ErrClosed)
	}
	l.closed = true
	delete(l.net.listeners, l.addr.String())

	for _, c := range l.backlog {
		c.out.reset()
		c.close()
	}

	l.changed.notify()
	return nil
}
