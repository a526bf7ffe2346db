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

// These are the states that a member can be in.
const (
	Alive   = "alive"
	Suspect = "suspect" // It is unclear whether the member is alive.
	Dead    = "dead"    // The member has stopped responding.
	Left    = "left"    // The member announced that it was shutting down.
)

// Config holds this node's gossip settings.
type Config struct {
	ID        model.NodeID
	Meta      Meta
	Port      *transport.Port
	Advertise string   // the host:port address at which other nodes reach Port
	Keys      [][]byte // the encryption keys; the first is used to encrypt, and all are tried to decrypt
	Logger    *slog.Logger
}

// Meta is the metadata that a node announces to its peers. Its JSON encoding must fit in 512 bytes.
type Meta struct {
	Name    string `json:"n"`
	API     string `json:"a"`
	Cluster string `json:"c"`
	// ServesStale is true if the node is configured to answer clients without a quorum. Its peers need to know that
	// while they can't ask it.
	ServesStale bool `json:"s,omitempty"`
	// Leaving is set just before the node shuts down gracefully. Without it, NotifyLeave couldn't tell a node that has
	// left from one that has stopped responding, because memberlist v0.6.0 doesn't set Node.State in that callback.
	Leaving bool `json:"l,omitempty"`
}

// Hint is the latest information that gossip has about a member. It may be out of date.
type Hint struct {
	Meta
	State string
}

// Members takes part in gossip, and keeps track of the nodes that it has heard of. It is safe for concurrent use.
type Members struct {
	id     model.NodeID
	own    *ownMeta
	wire   *wire
	list   *memberlist.Memberlist
	keys   *memberlist.Keyring
	once   sync.Once
	killed chan struct{}

	// ending is a lock that serializes Leave and Kill, and guards ended. memberlist v0.6.0 panics if it is told to leave
	// after it has been shut down.
	ending chan struct{}
	ended  bool

	mu    sync.Mutex
	hints map[model.NodeID]Hint
}

// New starts gossiping on cfg.Port. The node knows no peers until Join is called or a peer contacts it. New fails if
// cfg.Meta is too large, or if memberlist rejects the keys or the advertised address.
func New(cfg Config) (*Members, error) {
	own := &ownMeta{Meta: cfg.Meta}
	meta, err := own.encode(true)
	if err != nil || len(meta) > memberlist.MetaMaxSize {
		return nil, fmt.Errorf("the node's name and addresses are too long for gossip: %d bytes", len(meta))
	}

	keys, err := memberlist.NewKeyring(cfg.Keys, cfg.Keys[0])
	if err != nil {
		return nil, fmt.Errorf("set up gossip: %w", err)
	}

	m := &Members{
		id:     cfg.ID,
		own:    own,
		keys:   keys,
		hints:  make(map[model.NodeID]Hint),
		killed: make(chan struct{}),
		ending: make(chan struct{}, 1),
	}
	m.wire = newWire(cfg.Port, cfg.Advertise, m.Hint)

	conf := memberlist.DefaultLANConfig()
	conf.Name = string(cfg.ID)
	conf.Transport = m.wire
	conf.Keyring = keys
	conf.Delegate = own
	conf.Events = m
	conf.DeadNodeReclaimTime = time.Second
	conf.TCPTimeout = 5 * time.Second
	conf.EnableCompression = false // The packets are tiny, and compressing each one would allocate 64 KiB.
	conf.Logger = slog.NewLogLogger(cfg.Logger.With("part", "gossip").Handler(), slog.LevelDebug)

	m.list, err = memberlist.Create(conf)
	if err != nil {
		return nil, fmt.Errorf("start gossip: %w", err)
	}

	return m, nil
}

// SetKeys replaces the encryption keys. The first key is used to encrypt, and all are tried to decrypt. SetKeys fails
// if a key isn't a valid AES key.
func (m *Members) SetKeys(keys [][]byte) error {
	for _, key := range keys {
		if err := m.keys.AddKey(key); err != nil {
			return fmt.Errorf("add a gossip key: %w", err)
		}
	}

	if err := m.keys.UseKey(keys[0]); err != nil {
		return fmt.Errorf("use a gossip key: %w", err)
	}

	// Remove old keys from the end of the keyring first. memberlist v0.6.0 shifts the keys that follow a removed key in
	// place, even while another goroutine is reading them.
	for _, installed := range slices.Backward(m.keys.GetKeys()) {
		wanted := slices.ContainsFunc(keys, func(key []byte) bool { return bytes.Equal(key, installed) })
		if wanted {
			continue
		}

		if err := m.keys.RemoveKey(installed); err != nil {
			return fmt.Errorf("remove a gossip key: %w", err)
		}
	}

	return nil
}

// Keys returns the installed encryption keys, starting with the one that is used to encrypt.
func (m *Members) Keys() [][]byte { return m.keys.GetKeys() }

// Run blocks until Kill is called or ctx is canceled. If ctx is canceled, Run calls Kill itself. Run always returns
// nil.
func (m *Members) Run(ctx context.Context) error {
	select {
	case <-m.killed:
	case <-ctx.Done():
		m.Kill()
	}

	return nil
}

// Leave tells the other nodes that this node is shutting down, which takes at most 1.5 seconds. Call Kill afterwards.
func (m *Members) Leave() {
	m.ending <- struct{}{}
	defer func() { <-m.ending }()

	if m.ended {
		return
	}

	m.own.leaving.Store(true)
	_ = m.list.UpdateNode(time.Second / 2)
	_ = m.list.Leave(time.Second)
}

// Kill stops gossiping without notifying the other nodes. It is safe to call more than once.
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

// Join exchanges gossip with the nodes at the given host:port addresses, and ignores those that it can't reach. It
// resolves host names itself, because memberlist would block on DNS.
func (m *Members) Join(addresses []string) {
	ctx, cancel := context.WithTimeout(m.wire.ctx, time.Second)
	defer cancel()

	var resolved []string
	for _, address := range addresses {
		routes, _ := m.wire.port.Resolver().Routes(ctx, address)
		for _, route := range routes {
			resolved = append(resolved, route.String())
		}
	}
	if len(resolved) == 0 {
		return
	}

	slices.Sort(resolved)
	_, _ = m.list.Join(slices.Compact(resolved))
}

// Alone reports whether gossip knows of no live node other than this one.
func (m *Members) Alone() bool { return m.list.NumMembers() < 2 }

// Hint returns the latest gossip about a member, or false if this node has never heard of that member.
func (m *Members) Hint(id model.NodeID) (Hint, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	hint, ok := m.hints[id]
	return hint, ok
}

// NotifyJoin records that a member has joined or is alive again. memberlist calls it while holding its own lock.
func (m *Members) NotifyJoin(node *memberlist.Node) { m.set(node, Alive) }

// NotifyUpdate records a member's changed name or addresses. memberlist calls it while holding its own lock.
func (m *Members) NotifyUpdate(node *memberlist.Node) { m.set(node, Alive) }

// NotifyLeave records that a member has left or stopped responding. memberlist calls it while holding its own lock.
func (m *Members) NotifyLeave(node *memberlist.Node) { m.set(node, Dead) }

func (m *Members) set(node *memberlist.Node, state string) {
	hint := Hint{State: state}
	_ = json.Unmarshal(node.Meta, &hint.Meta)
	if state == Dead && hint.Leaving {
		hint.State = Left
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.hints[model.NodeID(node.Name)] = hint
}

// ownMeta implements memberlist.Delegate. It supplies this node's metadata, and ignores all other callbacks.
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
	data, _ := m.encode(m.leaving.Load()) // New has already checked that the metadata can be encoded.
	return data
}

func (*ownMeta) NotifyMsg([]byte)                {}
func (*ownMeta) GetBroadcasts(int, int) [][]byte { return nil }
func (*ownMeta) LocalState(bool) []byte          { return nil }
func (*ownMeta) MergeRemoteState([]byte, bool)   {}
