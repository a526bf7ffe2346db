package loopback

import (
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"sync"
	"time"
)

var (
	errCut     = errors.New("the link is cut")
	errRefused = errors.New("the link refuses connections")
)

// link is one direction between two nodes.
type link struct{ from, to string }

// Net is the network between nodes. Its links are one-way, from a node to the node that listens at an address.
type Net struct {
	mu      sync.Mutex
	owners  map[string]string // node that listens at an address
	cut     map[link]bool
	refused map[link]bool
	blocked map[string]bool // nodes that accept no connections
	delay   map[link]time.Duration
	frozen  map[string]chan struct{} // closed when the node thaws
	conns   map[*conn]struct{}

	dropPackets bool
	recording   bool
	recorded    []Packet
}

// Packet is a UDP packet that a node sent.
type Packet struct {
	To   string
	Data []byte
}

// New returns a network without faults.
func New() *Net {
	return &Net{
		owners: map[string]string{}, cut: map[link]bool{}, refused: map[link]bool{}, delay: map[link]time.Duration{},
		frozen: map[string]chan struct{}{}, conns: map[*conn]struct{}{}, blocked: map[string]bool{},
	}
}

// Cut loses everything between two nodes, in both directions. Connections stay open and silent until Heal.
func (n *Net) Cut(a, b string) {
	n.CutOneWay(a, b)
	n.CutOneWay(b, a)
}

// CutOneWay loses everything that from sends to to.
func (n *Net) CutOneWay(from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cut[link{from, to}] = true
}

// Refuse breaks the connections that from has opened to to, refuses new ones, and loses packets. Connections in the
// other direction keep working, as behind a firewall.
func (n *Net) Refuse(from, to string) {
	n.mu.Lock()
	n.refused[link{from, to}] = true
	n.mu.Unlock()
	n.closeConns(func(c *conn) bool { return c.link == link{from, to} })
}

// BlockTCP breaks all connections that were opened to a node, and refuses new ones. The node still gets packets, and
// can open connections itself.
func (n *Net) BlockTCP(node string) {
	n.mu.Lock()
	n.blocked[node] = true
	n.mu.Unlock()
	n.closeConns(func(c *conn) bool { return c.to == node })
}

// DropPackets loses every UDP packet, and no TCP, while drop is true.
func (n *Net) DropPackets(drop bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.dropPackets = drop
}

// Record starts recording the UDP packets that nodes send.
func (n *Net) Record() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.recording = true
}

// Recorded returns the packets since Record.
func (n *Net) Recorded() []Packet {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.recorded)
}

// Delay makes each write on a link take longer.
func (n *Net) Delay(from, to string, d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delay[link{from, to}] = d
}

// Freeze stops everything to and from a node until Thaw, as SIGSTOP would. Nothing is lost.
func (n *Net) Freeze(node string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.frozen[node] == nil {
		n.frozen[node] = make(chan struct{})
	}
}

// Thaw ends a freeze.
func (n *Net) Thaw(node string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if frozen := n.frozen[node]; frozen != nil {
		close(frozen)
		delete(n.frozen, node)
	}
}

// Heal removes all faults of links and nodes. Connections that may have lost data break.
func (n *Net) Heal() {
	n.mu.Lock()
	cut := n.cut
	n.cut, n.refused, n.delay = map[link]bool{}, map[link]bool{}, map[link]time.Duration{}
	clear(n.blocked)
	for node, frozen := range n.frozen {
		close(frozen)
		delete(n.frozen, node)
	}
	n.mu.Unlock()
	n.closeConns(func(c *conn) bool { return cut[c.link] || cut[c.back()] })
}

func (n *Net) closeConns(match func(*conn) bool) {
	n.mu.Lock()
	var matching []*conn
	for c := range n.conns {
		if match(c) {
			matching = append(matching, c)
		}
	}
	n.mu.Unlock()
	for _, c := range matching {
		_ = c.Close()
	}
}

// frozenBy returns a channel that closes when a freeze of either end is over, or nil.
func (n *Net) frozenBy(l link) <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	if c := n.frozen[l.from]; c != nil {
		return c
	}
	return n.frozen[l.to]
}

// waitThawed returns when neither end is frozen, or an error when closed closes or the deadline, if any, passes first.
func (n *Net) waitThawed(l link, closed <-chan struct{}, deadline time.Time) error {
	var late <-chan time.Time
	for {
		frozen := n.frozenBy(l)
		if frozen == nil {
			return nil
		}
		if late == nil && !deadline.IsZero() {
			timer := time.NewTimer(time.Until(deadline))
			defer timer.Stop()
			late = timer.C
		}
		select {
		case <-frozen:
		case <-closed:
			return net.ErrClosed
		case <-late:
			return os.ErrDeadlineExceeded
		}
	}
}

func (n *Net) owner(address string) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.owners[address]
}

func (n *Net) setOwner(address net.Addr, node string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.owners[address.String()] = node
}

func (n *Net) fault(l link) (cut bool, delay time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cut[l], n.delay[l]
}

// losesPacket records a packet if it is to be, and reports whether it gets lost.
func (n *Net) losesPacket(l link, to string, data []byte) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cut[l] || n.refused[l] || n.frozen[l.from] != nil || n.frozen[l.to] != nil { // frozen: its buffer overflows
		return true
	}
	if n.recording {
		n.recorded = append(n.recorded, Packet{To: to, Data: slices.Clone(data)})
	}
	return n.dropPackets
}

// View is the network as one node sees it.
type View struct {
	net  *Net
	node string
}

// Of returns the network for a node.
func (n *Net) Of(node string) *View { return &View{net: n, node: node} }

// Listen listens on TCP.
func (v *View) Listen(address string) (net.Listener, error) {
	lis, err := net.Listen("tcp", address)
	if err == nil {
		v.net.setOwner(lis.Addr(), v.node)
	}
	return lis, err
}

// ListenPacket listens on UDP.
func (v *View) ListenPacket(address string) (net.PacketConn, error) {
	p, err := net.ListenPacket("udp", address)
	if err != nil {
		return nil, err
	}
	v.net.setOwner(p.LocalAddr(), v.node)
	return &packets{PacketConn: p, view: v}, nil
}

// Dial opens a TCP connection. Over a cut link it fails when ctx ends, at the latest after a second.
func (v *View) Dial(ctx context.Context, address string) (net.Conn, error) {
	l := link{v.node, v.net.owner(address)}
	there, delay := v.net.fault(l)
	back, _ := v.net.fault(link{l.to, l.from})
	if there || back {
		pause(ctx, time.Second)
		return nil, errCut
	}
	if err := v.net.waitThawed(l, ctx.Done(), time.Time{}); err != nil {
		return nil, err
	}
	pause(ctx, delay)
	inner, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	c := &conn{Conn: inner, net: v.net, link: l, closed: make(chan struct{})}
	v.net.mu.Lock()
	refused := v.net.refused[l] || v.net.blocked[l.to]
	if !refused {
		v.net.conns[c] = struct{}{}
	}
	v.net.mu.Unlock()
	if refused {
		return nil, errors.Join(errRefused, inner.Close())
	}
	return c, nil
}

func pause(ctx context.Context, d time.Duration) {
	if d == 0 {
		return
	}
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// conn is the dialling end of a connection. It applies the faults of both directions, since only this end knows both
// nodes.
type conn struct {
	net.Conn
	link
	net    *Net
	closed chan struct{}
	once   sync.Once

	mu            sync.Mutex
	writeDeadline time.Time
}

func (c *conn) back() link { return link{c.to, c.from} }

// SetDeadline also applies to writes that wait for a frozen node.
func (c *conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// SetWriteDeadline also applies to writes that wait for a frozen node.
func (c *conn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	c.writeDeadline = t
	c.mu.Unlock()
	return c.Conn.SetWriteDeadline(t)
}

func (c *conn) Write(p []byte) (int, error) {
	c.mu.Lock()
	deadline := c.writeDeadline
	c.mu.Unlock()
	if err := c.net.waitThawed(c.link, c.closed, deadline); err != nil {
		return 0, err
	}
	cut, delay := c.net.fault(c.link)
	if cut {
		return len(p), nil
	}
	pause(context.Background(), delay)
	return c.Conn.Write(p)
}

func (c *conn) Read(p []byte) (int, error) {
	for {
		n, err := c.Conn.Read(p)
		if err != nil && n == 0 {
			return 0, err // also at a deadline: a reader doesn't wait for a frozen node for ever
		}
		if err := c.net.waitThawed(c.link, c.closed, time.Time{}); err != nil {
			return 0, err
		}
		cut, delay := c.net.fault(c.back())
		if err != nil {
			return n, err
		}
		pause(context.Background(), delay)
		if !cut {
			return n, nil
		}
	}
}

func (c *conn) Close() error {
	c.once.Do(func() { close(c.closed) })
	c.net.mu.Lock()
	delete(c.net.conns, c)
	c.net.mu.Unlock()
	return c.Conn.Close()
}

type packets struct {
	net.PacketConn
	view *View
}

func (p *packets) WriteTo(b []byte, to net.Addr) (int, error) {
	l := link{p.view.node, p.view.net.owner(to.String())}
	if p.view.net.losesPacket(l, to.String(), b) {
		return len(b), nil
	}
	return p.PacketConn.WriteTo(b, to)
}
