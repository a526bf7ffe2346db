package faultnet

import (
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"
	"time"
)

// maxPackets is how many unread packets a socket buffers. Any further packets are dropped.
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
	deadline time.Time // The deadline applies only to reads, because writes never block.
	closed   bool
	changed  signal
}

// ListenPacket opens a UDP socket, on a free port if the address has port 0. If the address is taken, the error wraps
// syscall.EADDRINUSE.
func (v *View) ListenPacket(address string) (net.PacketConn, error) {
	n := v.net
	n.mu.Lock()
	defer n.mu.Unlock()

	bound, err := n.bind(address)
	if err != nil {
		return nil, &net.OpError{Op: "listen", Net: "udp", Err: err}
	}

	socket := &packetConn{view: v, addr: net.UDPAddrFromAddrPort(bound)}
	if _, taken := find(n.sockets, bound.String()); taken {
		return nil, opError("listen", socket.addr, os.NewSyscallError("bind", syscall.EADDRINUSE))
	}

	n.sockets[bound.String()] = socket
	return socket, nil
}

func (p *packetConn) ReadFrom(b []byte) (int, net.Addr, error) {
	n := p.view.net
	n.mu.Lock()
	defer n.mu.Unlock()

	for {
		var nextArrival time.Time
		if len(p.queue) > 0 {
			nextArrival = p.queue[0].arrives
		}

		switch {
		case p.closed:
			return 0, nil, opError("read", p.addr, net.ErrClosed)
		case passed(p.deadline):
			return 0, nil, opError("read", p.addr, os.ErrDeadlineExceeded)
		case passed(nextArrival):
			first := p.queue[0]
			p.queue = p.queue[1:]
			return copy(b, first.data), first.from, nil
		}

		n.wait(&p.changed, nil, nextArrival, p.deadline)
	}
}

func (p *packetConn) WriteTo(b []byte, to net.Addr) (int, error) {
	p.view.net.mu.Lock()
	defer p.view.net.mu.Unlock()

	if p.closed {
		return 0, opError("write", to, net.ErrClosed)
	}

	p.deliver(b, to)
	return len(b), nil
}

// deliver queues a packet at its receiver. As with real UDP, the sender isn't told if the packet is dropped.
func (p *packetConn) deliver(data []byte, to net.Addr) {
	n := p.view.net
	receiver, ok := find(n.sockets, to.String())
	if !ok {
		return
	}

	l := link{p.view.node, receiver.view.node}
	if n.faults.cut[l] || n.faults.refused[l] || n.faults.isFrozen(l) {
		return
	}

	if n.recording {
		n.recorded = append(n.recorded, Packet{To: to.String(), Data: slices.Clone(data)})
	}
	if n.dropPackets || len(receiver.queue) >= maxPackets {
		return
	}

	from := p.addr
	if from.IP.IsUnspecified() {
		from = net.UDPAddrFromAddrPort(netip.AddrPortFrom(p.view.ip, uint16(from.Port)))
	}

	payload := segment{data: slices.Clone(data), arrives: time.Now().Add(Latency)}
	receiver.queue = append(receiver.queue, datagram{segment: payload, from: from})
	receiver.changed.notify()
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
