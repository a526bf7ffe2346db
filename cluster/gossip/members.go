package gossip

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"pier/cluster/transport"
	"pier/internal/model"
)

// The states of a member.
const (
	Alive   = "alive"
	Suspect = "suspect"
	Dead    = "dead"
	Left    = "left"
)

// Config has this node's settings for gossip.
type Config struct {
	ID        model.NodeID
	Meta      Meta
	Port      *transport.Port
	Advertise string   // host:port where others reach the port
	Keys      [][]byte // the first encrypts, all decrypt
	Logger    *slog.Logger
}

// Meta is what other nodes learn of a node. Encoded it has at most 512 bytes.
type Meta struct {
	Name    string `json:"n"`
	API     string `json:"a"`
	Cluster string `json:"c"`
	// Leaving is set when the node is about to leave. memberlist v0.6.0 doesn't tell NotifyLeave whether a node has left
	// or is silent. This is needed until it sets Node.State.
	Leaving bool `json:"l,omitempty"`
}

// Hint is what gossip last said of a member.
type Hint struct {
	Meta
	State string
}

// Members are the nodes that this node has heard of. Safe for concurrent use.
type Members struct {
	id     model.NodeID
	own    *ownMeta
	wire   *wire
	list   *memberlist.Memberlist
	keys   *memberlist.Keyring
	once   sync.Once
	killed chan struct{}

	ending chan struct{} // holds a token during Leave and Shutdown: Leave after Shutdown panics (memberlist v0.6.0)
	ended  bool

	mu    sync.Mutex
	hints map[model.NodeID]Hint
}

// New starts gossip.
func New(cfg Config) (*Members, error) {
	own := &ownMeta{Meta: cfg.Meta}
	meta, err := own.encode(true)
	if err != nil || len(meta) > memberlist.MetaMaxSize {
		return nil, fmt.Errorf("the node's name and addresses are too long for gossip: %d bytes", len(meta))
	}
	m := &Members{
		id: cfg.ID, own: own, hints: make(map[model.NodeID]Hint),
		killed: make(chan struct{}), ending: make(chan struct{}, 1),
	}
	if m.keys, err = memberlist.NewKeyring(cfg.Keys, cfg.Keys[0]); err != nil {
		return nil, fmt.Errorf("set up gossip: %w", err)
	}
	m.wire = newWire(cfg.Port, cfg.Advertise, m.Hint)
	conf := memberlist.DefaultLANConfig()
	conf.Name = string(cfg.ID)
	conf.Transport = m.wire
	conf.Keyring = m.keys
	conf.Delegate = own
	conf.Events = m
	conf.DeadNodeReclaimTime = time.Second
	conf.TCPTimeout = 5 * time.Second
	conf.EnableCompression = false // the packets are tiny, and each would allocate a table of 64 KiB
	conf.Logger = slog.NewLogLogger(cfg.Logger.With("part", "gossip").Handler(), slog.LevelDebug)
	if m.list, err = memberlist.Create(conf); err != nil {
		return nil, fmt.Errorf("start gossip: %w", err)
	}
	return m, nil
}

// SetKeys replaces the keys. The first encrypts, all decrypt. Keys are removed from the end of the ring: memberlist
// v0.6.0 shifts the keys after a removed one, even while another goroutine reads them.
func (m *Members) SetKeys(keys [][]byte) error {
	for _, k := range keys {
		if err := m.keys.AddKey(k); err != nil {
			return fmt.Errorf("add a gossip key: %w", err)
		}
	}
	if err := m.keys.UseKey(keys[0]); err != nil {
		return fmt.Errorf("use a gossip key: %w", err)
	}
	for _, k := range slices.Backward(m.keys.GetKeys()) {
		if slices.ContainsFunc(keys, func(wanted []byte) bool { return bytes.Equal(wanted, k) }) {
			continue
		}
		if err := m.keys.RemoveKey(k); err != nil {
			return fmt.Errorf("remove a gossip key: %w", err)
		}
	}
	return nil
}

// Keys returns the keys. The first one encrypts.
func (m *Members) Keys() [][]byte { return m.keys.GetKeys() }

// Run waits until ctx ends, and kills gossip then.
func (m *Members) Run(ctx context.Context) error {
	select {
	case <-m.killed:
	case <-ctx.Done():
		m.Kill()
	}
	return nil
}

// Leave tells the others that this node leaves. It takes at most a second and a half. Call Kill afterwards.
func (m *Members) Leave() {
	m.ending <- struct{}{}
	defer func() { <-m.ending }()
	if !m.ended {
		m.own.leaving.Store(true)
		_ = m.list.UpdateNode(time.Second / 2)
		_ = m.list.Leave(time.Second)
	}
}

// Kill ends gossip without telling the others.
func (m *Members) Kill() {
	m.once.Do(func() {
		close(m.killed)
		m.wire.close()
	})
	m.ending <- struct{}{}
	defer func() { <-m.ending }()
	m.ended = true
	_ = m.list.Shutdown()
}

// Join contacts nodes at cluster addresses. It gives memberlist only IP addresses, since memberlist would wait for DNS.
func (m *Members) Join(addresses []string) {
	ctx, cancel := context.WithTimeout(m.wire.ctx, time.Second)
	defer cancel()
	var ips []string
	for _, address := range addresses {
		routes, _ := m.wire.port.Resolver().Routes(ctx, address)
		for _, route := range routes {
			ips = append(ips, route.String())
		}
	}
	if slices.Sort(ips); len(ips) > 0 {
		_, _ = m.list.Join(slices.Compact(ips))
	}
}

// Alone reports whether this node knows no other live one.
func (m *Members) Alone() bool { return m.list.NumMembers() < 2 }

// Hint returns what gossip last said of a member, if it has heard of it.
func (m *Members) Hint(id model.NodeID) (Hint, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	h, ok := m.hints[id]
	return h, ok
}

// NotifyJoin is called by memberlist, under its lock, when a member is alive.
func (m *Members) NotifyJoin(n *memberlist.Node) { m.set(n, Alive) }

// NotifyUpdate is called by memberlist, under its lock, when a member's name or addresses have changed.
func (m *Members) NotifyUpdate(n *memberlist.Node) { m.set(n, Alive) }

// NotifyLeave is called by memberlist, under its lock, when a member has left or is silent.
func (m *Members) NotifyLeave(n *memberlist.Node) { m.set(n, Dead) }

func (m *Members) set(n *memberlist.Node, state string) {
	h := Hint{State: state}
	_ = json.Unmarshal(n.Meta, &h.Meta)
	if state == Dead && h.Leaving {
		h.State = Left
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.hints[model.NodeID(n.Name)] = h
}

// ownMeta is the Meta of this node, as memberlist's Delegate.
type ownMeta struct {
	Meta
	leaving atomic.Bool
}

func (m *ownMeta) encode(leaving bool) ([]byte, error) {
	meta := m.Meta
	meta.Leaving = leaving
	return json.Marshal(meta)
}

func (m *ownMeta) NodeMeta(int) []byte {
	data, _ := m.encode(m.leaving.Load()) // New has checked it
	return data
}

func (*ownMeta) NotifyMsg([]byte)                {}
func (*ownMeta) GetBroadcasts(int, int) [][]byte { return nil }
func (*ownMeta) LocalState(bool) []byte          { return nil }
func (*ownMeta) MergeRemoteState([]byte, bool)   {}
