package faultnet

import (
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"
	"time"
)

// maxPackets is how many unread packets a socket holds. It loses further ones.
const maxPackets = 1024

type datagram struct {
	segment
	from net.Addr
}

// packetConn is a UDP socket.
type packetConn struct {
	view     *View
	addr     *net.UDPAddr
	queue    []datagram
	deadline time.Time // of reads; writes never wait
	closed   bool
	changed  signal
}

// ListenPacket opens a UDP socket. For port 0 it chooses a free one.
func (v *View) ListenPacket(address string) (net.PacketConn, error) {
	n := v.net
	n.mu.Lock()
	defer n.mu.Unlock()
	at, err := n.bind(address)
	if err != nil {
		return nil, &net.OpError{Op: "listen", Net: "udp", Err: err}
	}
	p := &packetConn{view: v, addr: net.UDPAddrFromAddrPort(at)}
	if _, taken := find(n.sockets, at.String()); taken {
		return nil, opError("listen", p.addr, os.NewSyscallError("bind", syscall.EADDRINUSE))
	}
	n.sockets[at.String()] = p
	return p, nil
}

func (p *packetConn) ReadFrom(b []byte) (int, net.Addr, error) {
	n := p.view.net
	n.mu.Lock()
	defer n.mu.Unlock()
	for {
		var next time.Time
		if len(p.queue) > 0 {
			next = p.queue[0].arrives
		}
		switch {
		case p.closed:
			return 0, nil, opError("read", p.addr, net.ErrClosed)
		case passed(p.deadline):
			return 0, nil, opError("read", p.addr, os.ErrDeadlineExceeded)
		case passed(next):
			first := p.queue[0]
			p.queue = p.queue[1:]
			return copy(b, first.data), first.from, nil
		}
		n.wait(&p.changed, nil, next, p.deadline)
	}
}

func (p *packetConn) WriteTo(b []byte, to net.Addr) (int, error) {
	n := p.view.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if p.closed {
		return 0, opError("write", to, net.ErrClosed)
	}
	receiver, ok := find(n.sockets, to.String())
	if !ok {
		return len(b), nil
	}
	if l := (link{p.view.node, receiver.view.node}); n.faults.cut[l] || n.faults.refused[l] || n.faults.isFrozen(l) {
		return len(b), nil
	}
	if n.recording {
		n.recorded = append(n.recorded, Packet{To: to.String(), Data: slices.Clone(b)})
	}
	if n.dropPackets || len(receiver.queue) >= maxPackets {
		return len(b), nil
	}
	from := p.addr
	if from.IP.IsUnspecified() {
		from = net.UDPAddrFromAddrPort(netip.AddrPortFrom(p.view.ip, uint16(from.Port)))
	}
	receiver.queue = append(receiver.queue, datagram{segment{slices.Clone(b), time.Now().Add(Latency)}, from})
	receiver.changed.notify()
	return len(b), nil
}

func (p *packetConn) Close() error {
	n := p.view.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if p.closed {
		return opError("close", p.addr, net.ErrClosed)
	}
	p.closed = true
	delete(n.sockets, p.addr.String())
	p.changed.notify()
	return nil
}

func (p *packetConn) SetReadDeadline(t time.Time) error {
	p.view.net.mu.Lock()
	defer p.view.net.mu.Unlock()
	p.deadline = t
	p.changed.notify()
	return nil
}

func (p *packetConn) SetDeadline(t time.Time) error    { return p.SetReadDeadline(t) }
func (p *packetConn) SetWriteDeadline(time.Time) error { return nil }
func (p *packetConn) LocalAddr() net.Addr              { return p.addr }
