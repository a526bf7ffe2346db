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

// From returns a view whose connections come from another IP address. It panics if ip isn't one.
func (v *View) From(ip string) *View {
	return &View{net: v.net, node: v.node, ip: netip.MustParseAddr(ip)}
}

// Transport returns a new HTTP transport that dials through v. Close its idle connections before the test ends.
func (v *View) Transport() *http.Transport { return &http.Transport{DialContext: v.DialContext} }

// Listen listens for connections. For port 0 it chooses a free one. If the address is taken, the error is
// syscall.EADDRINUSE.
func (v *View) Listen(address string) (net.Listener, error) {
	n := v.net
	n.mu.Lock()
	defer n.mu.Unlock()
	var addr net.Addr = &net.UnixAddr{Net: "unix", Name: address}
	if !filepath.IsAbs(address) {
		at, err := n.bind(address)
		if err != nil {
			return nil, &net.OpError{Op: "listen", Net: "tcp", Err: err}
		}
		addr = net.TCPAddrFromAddrPort(at)
	}
	if _, taken := find(n.listeners, addr.String()); taken {
		return nil, opError("listen", addr, os.NewSyscallError("bind", syscall.EADDRINUSE))
	}
	l := &listener{net: n, addr: addr}
	n.listeners[addr.String()], n.owners[addr.String()] = l, v.node
	return l, nil
}

// DialContext is Dial with the signature that package http wants.
func (v *View) DialContext(ctx context.Context, _, address string) (net.Conn, error) {
	return v.Dial(ctx, address)
}

// Dial opens a connection, which is a *Conn. If nothing listens at the address, the error is syscall.ECONNREFUSED.
// Over a cut link Dial fails when ctx ends, at the latest after a second.
func (v *View) Dial(ctx context.Context, address string) (net.Conn, error) {
	n := v.net
	n.mu.Lock()
	defer n.mu.Unlock()
	var local, remote net.Addr = &net.UnixAddr{Net: "unix", Name: "@"}, &net.UnixAddr{Net: "unix", Name: address}
	if !filepath.IsAbs(address) {
		to, err := resolve(address)
		if err != nil {
			return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
		}
		if to.Addr().IsUnspecified() {
			to = netip.AddrPortFrom(loopback(), to.Port())
		}
		n.dials++
		local = net.TCPAddrFromAddrPort(netip.AddrPortFrom(v.ip, uint16(1<<15+n.dials%(1<<15))))
		remote = net.TCPAddrFromAddrPort(to)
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
	c, accepted := n.connect(l, local, remote)
	lis.backlog = append(lis.backlog, accepted)
	lis.changed.notify()
	return c, nil
}

// cross takes the time that a dial needs on a link, and returns the link's fault.
func (n *Net) cross(ctx context.Context, l link) error {
	cut := n.faults.cut[l] || n.faults.cut[l.back()]
	end := time.Now().Add(Latency + n.faults.delay[l] + 2*n.faults.distance[l])
	if cut {
		end = time.Now().Add(time.Second)
	}
	for ctx.Err() == nil && !passed(end) {
		n.wait(&n.changed, ctx.Done(), end)
	}
	if cut {
		return errCut
	}
	for ctx.Err() == nil && n.faults.isFrozen(l) {
		n.wait(&n.changed, ctx.Done())
	}
	if n.faults.refused[l] || n.faults.blocked[l.to] && l.from != client {
		return errRefused
	}
	return ctx.Err()
}

func loopback() netip.Addr { return netip.AddrFrom4([4]byte{127, 0, 0, 1}) }

// bind resolves an address to listen at.
func (n *Net) bind(address string) (netip.AddrPort, error) {
	at, err := resolve(address)
	if err == nil && at.Port() == 0 {
		at = netip.AddrPortFrom(at.Addr(), n.newPort())
	}
	return at, err
}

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

// find returns the entry for an address, or else the one for its port on all IP addresses.
func find[T any](byAddress map[string]T, address string) (T, bool) {
	found, ok := byAddress[address]
	if _, port, err := net.SplitHostPort(address); !ok && err == nil {
		found, ok = byAddress["[::]:"+port]
	}
	return found, ok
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

// Close resets the connections that weren't accepted.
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
