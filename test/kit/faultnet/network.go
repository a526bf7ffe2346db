package faultnet

import (
	"net/netip"
	"slices"
	"sync"
	"time"
)

// Latency is the time that data takes to cross a link.
const Latency = time.Millisecond

// client is the name of the View that Client returns.
const client = "a client"

// link is one direction between two nodes.
type link struct{ from, to string }

func (l link) back() link { return link{l.to, l.from} }

// Net is an in-memory network. Create it inside the bubble that uses it. It is safe for concurrent use.
type Net struct {
	// mu guards all fields below, and also the state of every connection, listener and socket.
	mu sync.Mutex

	// listeners and sockets hold the open TCP listeners and UDP sockets, keyed by their address.
	listeners map[string]*listener
	sockets   map[string]*packetConn
	// owners maps each address to the node that listened there most recently.
	owners map[string]string
	// conns holds the dialing end of each connection until both ends are closed.
	conns map[*Conn]struct{}
	// ports and dials count the ports that were assigned to listeners and to outgoing connections.
	ports int
	dials int
	// received counts the bytes that each node has read from its connections.
	received map[string]int64

	faults faults
	// changed wakes blocked dials and lookups when a fault begins or ends.
	changed signal

	names     map[string][]netip.Addr
	silentDNS bool

	dropPackets bool
	recording   bool
	recorded    []Packet
}

// faults holds the injected faults that Heal removes, keyed by link or by node name.
type faults struct {
	cut, refused    map[link]bool
	delay, distance map[link]time.Duration
	blocked, frozen map[string]bool
	lossy           map[link]bool
	rate            map[link]int
}

func noFaults() faults {
	return faults{
		cut:      map[link]bool{},
		refused:  map[link]bool{},
		delay:    map[link]time.Duration{},
		distance: map[link]time.Duration{},
		lossy:    map[link]bool{},
		rate:     map[link]int{},
		blocked:  map[string]bool{},
		frozen:   map[string]bool{},
	}
}

// isFrozen reports whether either end of a link is frozen. The links of the Client view never freeze.
func (f faults) isFrozen(l link) bool {
	if l.from == client || l.to == client {
		return false
	}
	return f.frozen[l.from] || f.frozen[l.to]
}

// sendTime returns how long a write of the given number of bytes occupies its connection.
func (f faults) sendTime(l link, bytes int) time.Duration {
	if f.rate[l] == 0 {
		return f.delay[l]
	}
	return f.delay[l] + time.Duration(bytes)*time.Second/time.Duration(f.rate[l])
}

// Packet is a UDP packet that a node sent.
type Packet struct {
	To   string
	Data []byte
}

// New returns a network without faults.
func New() *Net {
	return &Net{
		received:  map[string]int64{},
		listeners: map[string]*listener{},
		sockets:   map[string]*packetConn{},
		owners:    map[string]string{},
		conns:     map[*Conn]struct{}{},
		faults:    noFaults(),
		names:     map[string][]netip.Addr{"localhost": {loopback()}},
	}
}

// Of returns the view through which the named node listens and dials. Faults refer to the node by this name. The node's
// connections come from 127.0.0.1.
func (n *Net) Of(node string) *View { return &View{net: n, node: node, ip: loopback()} }

// Client returns a view that can reach even a frozen or blocked node, so that a test can check how that node responds.
func (n *Net) Client() *View { return n.Of(client) }

// Address returns an address on 127.0.0.1 with a port that hasn't been handed out before.
func (n *Net) Address() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return netip.AddrPortFrom(loopback(), n.newPort()).String()
}

func (n *Net) newPort() uint16 {
	n.ports++
	return uint16(10000 + n.ports)
}

// Cut drops all traffic between two nodes, in both directions. Existing connections stay open but silent until Heal is
// called, or until one end closes them.
func (n *Net) Cut(a, b string) {
	n.CutOneWay(a, b)
	n.CutOneWay(b, a)
}

// CutOneWay drops all traffic from the first node to the second.
func (n *Net) CutOneWay(from, to string) {
	n.change(func() { n.faults.cut[link{from, to}] = true })
}

// Refuse acts like a firewall that rejects traffic from the first node to the second. It resets the connections that
// the first node has opened, refuses new ones, and drops its UDP packets. Connections that the second node opens keep
// working.
func (n *Net) Refuse(from, to string) {
	n.change(func() {
		n.faults.refused[link{from, to}] = true
		n.reset(func(l link) bool { return l == link{from, to} })
	})
}

// BlockTCP resets the connections that other nodes have opened to a node, and refuses new ones. The node still receives
// UDP packets, and can open connections itself.
func (n *Net) BlockTCP(node string) {
	n.change(func() {
		n.faults.blocked[node] = true
		n.reset(func(l link) bool { return l.to == node && l.from != client })
	})
}

// LoseLargePackets imitates a path whose MTU is smaller than two nodes assume. Handshakes and small messages pass, but
// a TCP connection delivers nothing more in one direction once a write exceeds 8 KiB.
func (n *Net) LoseLargePackets(a, b string) {
	n.change(func() {
		n.faults.lossy[link{a, b}] = true
		n.faults.lossy[link{b, a}] = true
	})
}

// Throttle limits each TCP connection between two nodes to the given number of bytes per second in each direction.
func (n *Net) Throttle(a, b string, rate int) {
	n.change(func() {
		n.faults.rate[link{a, b}] = rate
		n.faults.rate[link{b, a}] = rate
	})
}

// DropPackets drops every UDP packet while drop is true. TCP isn't affected.
func (n *Net) DropPackets(drop bool) { n.change(func() { n.dropPackets = drop }) }

// Record starts recording the UDP packets that nodes send.
func (n *Net) Record() { n.change(func() { n.recording = true }) }

// Recorded returns the UDP packets that were sent since Record was called.
func (n *Net) Recorded() []Packet {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.recorded)
}

// Received returns how many bytes a node has read from its TCP connections, including those before a restart.
func (n *Net) Received(node string) int64 {
	n.mu.Lock()
	defer n.mu.Unlock()

	return n.received[node]
}

// Dials returns how many connections have been opened.
func (n *Net) Dials() int {
	n.mu.Lock()
	defer n.mu.Unlock()

	return n.dials
}

// Delay limits the TCP throughput from one node to another: each write arrives at least d after the previous one.
func (n *Net) Delay(from, to string, d time.Duration) {
	n.change(func() { n.faults.delay[link{from, to}] = d })
}

// RoundTrip adds d to the TCP round-trip time between two nodes, half in each direction. Unlike Delay, it doesn't limit
// the throughput.
func (n *Net) RoundTrip(a, b string, d time.Duration) {
	n.change(func() {
		n.faults.distance[link{a, b}] = d / 2
		n.faults.distance[link{b, a}] = d / 2
	})
}

// Freeze holds back all TCP data to and from a node until Thaw, as SIGSTOP would. UDP packets are lost.
func (n *Net) Freeze(node string) { n.change(func() { n.faults.frozen[node] = true }) }

// Thaw undoes Freeze, and delivers the TCP data that was held back.
func (n *Net) Thaw(node string) { n.change(func() { delete(n.faults.frozen, node) }) }

// Heal removes all faults of links and nodes. It resets the connections that may have lost data.
func (n *Net) Heal() {
	n.change(func() {
		n.reset(func(l link) bool { return n.faults.cut[l] || n.faults.cut[l.back()] || n.faults.lossy[l] })
		n.faults = noFaults()
	})
}

// change calls edit with the lock held, and then wakes all blocked dials, lookups, reads and writes.
func (n *Net) change(edit func()) {
	n.mu.Lock()
	defer n.mu.Unlock()

	edit()

	n.changed.notify()
	for c := range n.conns {
		c.in.changed.notify()
		c.out.changed.notify()
	}
}

// reset breaks the connections that were dialed over the matching links.
func (n *Net) reset(match func(link) bool) {
	for c := range n.conns {
		if match(c.out.link) {
			c.in.reset()
			c.out.reset()
		}
	}
}

// signal is a condition variable that, unlike sync.Cond, can be waited on with a deadline. Net.mu guards it.
type signal struct{ c chan struct{} }

func (s *signal) notify() {
	if s.c != nil {
		close(s.c)
		s.c = nil
	}
}

// wait releases n.mu and blocks until s is notified, cancel is closed, or the earliest non-zero deadline is reached. It
// locks n.mu again before it returns.
func (n *Net) wait(s *signal, cancel <-chan struct{}, deadlines ...time.Time) {
	if s.c == nil {
		s.c = make(chan struct{})
	}
	notified := s.c

	n.mu.Unlock()
	defer n.mu.Lock()

	var timeout <-chan time.Time
	deadlines = slices.DeleteFunc(deadlines, time.Time.IsZero)
	if len(deadlines) > 0 {
		earliest := slices.MinFunc(deadlines, time.Time.Compare)
		timer := time.NewTimer(time.Until(earliest))
		defer timer.Stop()
		timeout = timer.C
	}

	select {
	case <-notified:
	case <-cancel:
	case <-timeout:
	}
}

// passed reports whether the clock has reached t. The zero time is never reached.
func passed(t time.Time) bool { return !t.IsZero() && !time.Now().Before(t) }
