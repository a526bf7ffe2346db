package gossip

import (
	"bytes"
	"context"
	"errors"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"pier/cluster/transport"
	"pier/internal/model"
)

const (
	maxPacket = 65536

	// encryptedPacket is the encryption version that members send as the first byte of every packet. Packets with any
	// other version are dropped, because memberlist v0.6.0 doesn't authenticate this byte. If an attacker replayed a
	// packet with version 0, memberlist would read its last byte as a padding length and panic. The filter can be removed
	// once memberlist's pkcs7decode checks that length.
	encryptedPacket = 1
)

// wire implements memberlist's transport on top of the cluster port. Packets use the port's UDP socket, and streams use
// TLS connections with the gossip protocol.
type wire struct {
	port      *transport.Port
	advertise string
	hint      func(model.NodeID) (Hint, bool)
	packets   chan *memberlist.Packet
	streams   chan net.Conn
	ctx       context.Context // canceled by close
	cancel    context.CancelFunc
	readers   sync.WaitGroup
}

func newWire(port *transport.Port, advertise string, hint func(model.NodeID) (Hint, bool)) *wire {
	w := &wire{
		port:      port,
		advertise: advertise,
		hint:      hint,
		packets:   make(chan *memberlist.Packet),
		streams:   make(chan net.Conn),
	}
	w.ctx, w.cancel = context.WithCancel(context.Background())

	w.readers.Go(w.readPackets)
	w.readers.Go(w.acceptStreams)
	return w
}

func (w *wire) close() {
	w.cancel()
	_ = w.port.Packets().Close()
	_ = w.port.Listener(transport.ProtoGossip).Close()
	w.readers.Wait()
}

// readPackets passes incoming UDP packets to memberlist until the transport is closed.
func (w *wire) readPackets() {
	buf := make([]byte, maxPacket)
	for {
		n, from, err := w.port.Packets().ReadFrom(buf)
		if errors.Is(err, net.ErrClosed) || w.ctx.Err() != nil {
			return
		}
		if err != nil || n == 0 || buf[0] != encryptedPacket {
			continue
		}

		packet := &memberlist.Packet{Buf: bytes.Clone(buf[:n]), From: from, Timestamp: time.Now()}
		select {
		case w.packets <- packet:
		case <-w.ctx.Done():
			return
		}
	}
}

// acceptStreams passes incoming gossip connections to memberlist until the transport is closed.
func (w *wire) acceptStreams() {
	listener := w.port.Listener(transport.ProtoGossip)
	for {
		conn, err := listener.Accept()
		if err != nil {
			return
		}

		select {
		case w.streams <- conn:
		case <-w.ctx.Done():
			_ = conn.Close()
			return
		}
	}
}

// FinalAdvertiseAddr returns the IP address and port that memberlist announces for this node.
//
// If the node advertises a host name, the loopback address stands in for it, and peers use the name from the node's
// metadata instead; see locate. That way startup doesn't wait for DNS, and gossip keeps working when the name's address
// changes.
func (w *wire) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	host, portText, err := net.SplitHostPort(w.advertise)
	if err != nil {
		return nil, 0, err
	}

	port, err := strconv.Atoi(portText)
	if err != nil {
		return nil, 0, err
	}

	if ip := net.ParseIP(host); ip != nil && !ip.IsUnspecified() {
		return ip, port, nil
	}
	return net.IPv4(127, 0, 0, 1), port, nil
}

// WriteTo sends a UDP packet to a host:port address, and returns the time at which it was sent.
func (w *wire) WriteTo(packet []byte, address string) (time.Time, error) {
	to, err := w.port.Resolver().Route(address)
	if err != nil {
		return time.Time{}, err
	}

	_, err = w.port.Packets().WriteTo(packet, net.UDPAddrFromAddrPort(to))
	return time.Now(), err
}

// WriteToAddress sends a UDP packet to a member, and returns the time at which it was sent.
func (w *wire) WriteToAddress(packet []byte, to memberlist.Address) (time.Time, error) {
	return w.WriteTo(packet, w.locate(to))
}

// DialAddressTimeout opens a gossip connection to a member.
func (w *wire) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return w.DialTimeout(w.locate(to), timeout)
}

// locate returns the address at which to reach a member. A loopback address may be just a placeholder for a host name,
// so it is replaced by the address in the member's metadata.
//
// An outdated port isn't replaced. memberlist v0.6.0 accepts a new port only for a dead member, so a peer that has
// missed a move must see its indirect pings fail.
func (w *wire) locate(to memberlist.Address) string {
	host, port, _ := net.SplitHostPort(to.Addr)
	hint, _ := w.hint(model.NodeID(to.Name))
	if net.ParseIP(host).IsLoopback() && strings.HasSuffix(hint.Cluster, ":"+port) {
		return hint.Cluster
	}

	return to.Addr
}

// PacketCh returns the channel from which memberlist reads incoming UDP packets.
func (w *wire) PacketCh() <-chan *memberlist.Packet { return w.packets }

// DialTimeout opens a gossip connection to whichever member listens at a host:port address.
func (w *wire) DialTimeout(address string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(w.ctx, timeout)
	defer cancel()

	return w.port.Dial(ctx, transport.ProtoGossip, "", address)
}

// StreamCh returns the channel from which memberlist reads incoming gossip connections.
func (w *wire) StreamCh() <-chan net.Conn { return w.streams }

// Shutdown does nothing, because Members.Kill closes the transport before it shuts memberlist down.
func (w *wire) Shutdown() error { return nil }
