package gossip

import (
	"context"
	"errors"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"pier/cluster/transport"
	"pier/internal/model"
)

const (
	maxPacket = 65536
	// encryptedPacket is the first byte of every packet that a member sends: the version of the encryption. memberlist
	// v0.6.0 doesn't authenticate this byte. If an attacker replays a packet with version 0, memberlist takes the last
	// byte as the length of padding, and panics. So packets with other versions are dropped. This is needed until
	// memberlist's pkcs7decode checks the length.
	encryptedPacket = 1
)

// wire is memberlist's transport: packets use the port's UDP side, streams its gossip protocol.
type wire struct {
	port      *transport.Port
	advertise string
	hint      func(model.NodeID) (Hint, bool)
	packets   chan *memberlist.Packet
	streams   chan net.Conn
	ctx       context.Context // ends with close
	cancel    context.CancelFunc
	readers   sync.WaitGroup
}

func newWire(port *transport.Port, advertise string, hint func(model.NodeID) (Hint, bool)) *wire {
	w := &wire{
		port: port, advertise: advertise, hint: hint,
		packets: make(chan *memberlist.Packet), streams: make(chan net.Conn),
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
		p := &memberlist.Packet{Buf: append([]byte(nil), buf[:n]...), From: from, Timestamp: time.Now()}
		select {
		case w.packets <- p:
		case <-w.ctx.Done():
			return
		}
	}
}

func (w *wire) acceptStreams() {
	lis := w.port.Listener(transport.ProtoGossip)
	for {
		c, err := lis.Accept()
		if err != nil {
			return
		}
		select {
		case w.streams <- c:
		case <-w.ctx.Done():
			_ = c.Close()
			return
		}
	}
}

// FinalAdvertiseAddr returns the IP address that memberlist needs. For a name it returns the loopback address, and
// other nodes use the name, see locate. So the start doesn't wait for DNS, and gossip follows a name that changes.
func (w *wire) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	host, number, err := net.SplitHostPort(w.advertise)
	if err != nil {
		return nil, 0, err
	}
	port, err := strconv.Atoi(number)
	if err != nil {
		return nil, 0, err
	}
	if ip := net.ParseIP(host); ip != nil && !ip.IsUnspecified() {
		return ip, port, nil
	}
	return net.IPv4(127, 0, 0, 1), port, nil
}

// WriteTo sends a packet.
func (w *wire) WriteTo(b []byte, address string) (time.Time, error) {
	to, err := w.port.Resolver().Route(address)
	if err != nil {
		return time.Time{}, err
	}
	_, err = w.port.Packets().WriteTo(b, net.UDPAddrFromAddrPort(to))
	return time.Now(), err
}

// WriteToAddress sends a packet to a member.
func (w *wire) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	return w.WriteTo(b, w.locate(to))
}

// DialAddressTimeout opens a stream to a member.
func (w *wire) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return w.DialTimeout(w.locate(to), timeout)
}

// locate returns the address of a member. If the member has given memberlist a loopback address, locate returns the
// address in its Meta, which may be a name.
func (w *wire) locate(to memberlist.Address) string {
	host, _, _ := net.SplitHostPort(to.Addr)
	if h, ok := w.hint(model.NodeID(to.Name)); ok && h.Cluster != "" && net.ParseIP(host).IsLoopback() {
		return h.Cluster
	}
	return to.Addr
}

// PacketCh returns the packets that arrive.
func (w *wire) PacketCh() <-chan *memberlist.Packet { return w.packets }

// DialTimeout opens a stream to the member at an address.
func (w *wire) DialTimeout(address string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(w.ctx, timeout)
	defer cancel()
	return w.port.Dial(ctx, transport.ProtoGossip, "", address)
}

// StreamCh returns the streams that other members open.
func (w *wire) StreamCh() <-chan net.Conn { return w.streams }

// Shutdown does nothing: close ends the transport.
func (w *wire) Shutdown() error { return nil }
