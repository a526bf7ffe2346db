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

// Net is a network in memory. Create it in the bubble that uses it. It is safe for concurrent use.
type Net struct {
	mu        sync.Mutex           // also guards the sockets
	listeners map[string]*listener // by address
	sockets   map[string]*packetConn
	owners    map[string]string  // the node that listened last at an address
	conns     map[*Conn]struct{} // the ends that have dialed, until both ends are closed
	ports     int                // how many ports were chosen for listeners
	dials     int

	faults  faults
	changed signal // a fault has ended

	names     map[string][]netip.Addr
	silentDNS bool

	dropPackets bool
	recording   bool
	recorded    []Packet
}

// faults has everything that Heal removes.
type faults struct {
	cut, refused    map[link]bool
	delay, distance map[link]time.Duration
	blocked, frozen map[string]bool // by node
}

func noFaults() faults {
	return faults{
		cut: map[link]bool{}, refused: map[link]bool{}, delay: map[link]time.Duration{},
		distance: map[link]time.Duration{}, blocked: map[string]bool{}, frozen: map[string]bool{},
	}
}

func (f faults) isFrozen(l link) bool {
	return l.from != client && l.to != client && (f.frozen[l.from] || f.frozen[l.to])
}

// Packet is a UDP packet that a node sent.
type Packet struct {
	To   string
	Data []byte
}

// New returns a network without faults.
func New() *Net {
	return &Net{
		listeners: map[string]*listener{}, sockets: map[string]*packetConn{}, owners: map[string]string{},
		conns: map[*Conn]struct{}{}, faults: noFaults(), names: map[string][]netip.Addr{"localhost": {loopback()}},
	}
}

// Of returns the network as a node or a client sees it. Its connections come from 127.0.0.1.
func (n *Net) Of(node string) *View { return &View{net: n, node: node, ip: loopback()} }

// Client returns a view that still reaches a frozen or blocked node, so that a test can ask what the node answers.
func (n *Net) Client() *View { return n.Of(client) }

// Address returns a new address of 127.0.0.1. Nothing listens there yet.
func (n *Net) Address() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return netip.AddrPortFrom(loopback(), n.newPort()).String()
}

func (n *Net) newPort() uint16 {
	n.ports++
	return uint16(10000 + n.ports)
}

// Cut loses all data between two nodes, in both directions. Connections stay open and silent until Heal, or until one
// end closes them.
func (n *Net) Cut(a, b string) {
	n.CutOneWay(a, b)
	n.CutOneWay(b, a)
}

// CutOneWay loses all data that from sends to to.
func (n *Net) CutOneWay(from, to string) {
	n.change(func() { n.faults.cut[link{from, to}] = true })
}

// Refuse resets the connections that from has opened to to, refuses new ones, and loses packets. Connections in the
// other direction keep working, as behind a firewall.
func (n *Net) Refuse(from, to string) {
	n.change(func() {
		n.faults.refused[link{from, to}] = true
		n.reset(func(l link) bool { return l == link{from, to} })
	})
}

// BlockTCP resets all connections that were opened to a node, and refuses new ones. The node still gets packets, and
// can open connections itself.
func (n *Net) BlockTCP(node string) {
	n.change(func() {
		n.faults.blocked[node] = true
		n.reset(func(l link) bool { return l.to == node && l.from != client })
	})
}

// DropPackets loses every UDP packet, and no TCP, while drop is true.
func (n *Net) DropPackets(drop bool) { n.change(func() { n.dropPackets = drop }) }

// Record starts recording the UDP packets that nodes send.
func (n *Net) Record() { n.change(func() { n.recording = true }) }

// Recorded returns the packets since Record.
func (n *Net) Recorded() []Packet {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.recorded)
}

// Delay makes a link slow for TCP: each write arrives d after the one before it.
func (n *Net) Delay(from, to string, d time.Duration) {
	n.change(func() { n.faults.delay[link{from, to}] = d })
}

// RoundTrip puts two nodes far apart: TCP data takes half of d longer in each direction, however much is on its way.
func (n *Net) RoundTrip(a, b string, d time.Duration) {
	n.change(func() { n.faults.distance[link{a, b}], n.faults.distance[link{b, a}] = d/2, d/2 })
}

// Freeze holds back all TCP data to and from a node until Thaw, as SIGSTOP would. UDP packets are lost.
func (n *Net) Freeze(node string) { n.change(func() { n.faults.frozen[node] = true }) }

// Thaw ends a freeze.
func (n *Net) Thaw(node string) { n.change(func() { delete(n.faults.frozen, node) }) }

// Heal removes all faults of links and nodes. It resets the connections that may have lost data.
func (n *Net) Heal() {
	n.change(func() {
		n.reset(func(l link) bool { return n.faults.cut[l] || n.faults.cut[l.back()] })
		n.faults = noFaults()
	})
}

// change calls edit with the lock held, and wakes everything that may wait for the change.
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

// signal is a condition variable with a deadline. The lock of the Net guards it.
type signal struct{ c chan struct{} }

func (s *signal) notify() {
	if s.c != nil {
		close(s.c)
		s.c = nil
	}
}

// wait releases the lock until s is notified, cancel is closed, or one of the times has come. It ignores zero times.
func (n *Net) wait(s *signal, cancel <-chan struct{}, times ...time.Time) {
	if s.c == nil {
		s.c = make(chan struct{})
	}
	notified := s.c
	n.mu.Unlock()
	defer n.mu.Lock()
	var due <-chan time.Time
	if times = slices.DeleteFunc(times, time.Time.IsZero); len(times) > 0 {
		timer := time.NewTimer(time.Until(slices.MinFunc(times, time.Time.Compare)))
		defer timer.Stop()
		due = timer.C
	}
	select {
	case <-notified:
	case <-cancel:
	case <-due:
	}
}

// passed reports whether t is set and has come.
func passed(t time.Time) bool { return !t.IsZero() && !time.Now().Before(t) }
