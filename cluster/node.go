package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"pier/cluster/gossip"
	"pier/cluster/raftnet"
	"pier/cluster/rotation"
	"pier/cluster/transport"
	"pier/internal/model"
	"pier/internal/wait"
)

// node is what all parts of a Cluster share: the identity of this node, its state and its connections. It is large
// because the parts read these through many short methods.
type node struct {
	cfg       Config
	id        model.NodeID
	advertise string // cluster address for other nodes
	started   time.Time
	state     State
	records   Metadata
	identity  *identityStore
	rotator   *rotation.Rotator
	joinFault atomic.Pointer[error] // see JoinFault
	port      *transport.Port
	raft      *raftnet.Raft
	gossip    *gossip.Members
	peers     *peers
	ready     chan struct{} // closed when this node is a member, has caught up once, and its boot is recorded
	leaving   atomic.Bool
	upgraded  bool // at this start, the state knew a member with version 0.1.0, which may be this node
	waits     waits
	log       onceLogger
}

// ID returns this node's ID.
func (n *node) ID() model.NodeID { return n.id }

// Addr returns the bound address of the cluster port.
func (n *node) Addr() string { return n.port.Addr() }

// Advertised returns the cluster address that other nodes use.
func (n *node) Advertised() string { return n.advertise }

// Ready returns a channel that closes when this node is a member, has caught up once, and its boot is recorded.
func (n *node) Ready() <-chan struct{} { return n.ready }

// IsReady reports whether the channel of Ready is closed.
func (n *node) IsReady() bool { return isClosed(n.ready) }

// Term returns Raft's current term.
func (n *node) Term() uint64 { return n.raft.CurrentTerm() }

// Leader returns the node that leads, as far as this node knows.
func (n *node) Leader() (model.NodeID, bool) { return n.raft.Leader() }

// Leaderless returns for how long this node has known no leader; 0 if it knows one.
func (n *node) Leaderless() time.Duration { return n.raft.Leaderless() }

// Role returns "leader", "voter" or "nonvoter".
func (n *node) Role() string { return n.roleOf(n.id) }

func (n *node) roleOf(id model.NodeID) string {
	if leader, ok := n.raft.Leader(); ok && leader == id {
		return "leader"
	}
	if s, ok := n.raft.Server(id); ok && s.Suffrage == raft.Voter {
		return "voter"
	}
	return "nonvoter"
}

// Voting reports whether this node takes part in elections. After a start it waits until that is safe, see voteKeeper.
func (n *node) Voting() bool { return n.raft.Transport.VotesFrom() != nil }

// MembershipError returns ErrNotMember if this node was removed.
func (n *node) MembershipError() error {
	if n.identity.isRemoved() {
		return ErrNotMember
	}
	return nil
}

// JoinFault returns why this node has not formed or joined a cluster yet, and what to do. It returns nil if the node is
// in a cluster, or has only just started.
func (n *node) JoinFault() error {
	if fault := n.joinFault.Load(); fault != nil {
		return *fault
	}
	return nil
}

// aloneError returns ErrNoQuorum. If this node is in no cluster, the advice of that error would be wrong, and it
// says what the node waits for.
func (n *node) aloneError() error {
	if fault := n.JoinFault(); fault != nil {
		return &model.UnavailableError{Reason: "this node is in no cluster yet: " + fault.Error()}
	}
	return ErrNoQuorum
}

// unknownCapacity is the capacity of a member that hasn't recorded its start yet. With 0, it would count as a cache.
const unknownCapacity = 1

// Member is a node in Raft's configuration, with its state according to gossip. Of a node that hasn't recorded its
// start yet, only ID and Cluster are certain to be set.
type Member struct {
	model.Node
	Role  string // leader, voter, nonvoter
	State string // alive, suspect, dead, left
	Self  bool
}

// Members lists the nodes of the configuration, sorted by name.
func (n *node) Members() []Member {
	records, _ := n.records.Nodes()
	var out []Member
	for _, s := range n.raft.Servers() {
		id := model.NodeID(s.ID)
		// A member that gossip hasn't heard of may be alive: a node that has just started knows no others yet.
		m := Member{Role: n.roleOf(id), State: gossip.Suspect, Self: id == n.id}
		m.Capacity = unknownCapacity
		if i := slices.IndexFunc(records, func(r model.Node) bool { return r.ID == id }); i >= 0 {
			m.Node = records[i]
		}
		m.ID, m.Cluster, m.Votes = id, string(s.Address), s.Suffrage == raft.Voter
		if h, ok := n.gossip.Hint(id); ok {
			m.State, m.Name, m.API = h.State, h.Name, h.API
		}
		if m.Self {
			m.State, m.Name, m.API = gossip.Alive, n.cfg.Name, n.cfg.API
		}
		m.Up = m.State == gossip.Alive || m.State == gossip.Suspect
		out = append(out, m)
	}
	slices.SortFunc(out, func(a, b Member) int {
		return strings.Compare(a.Name+"\x00"+string(a.ID), b.Name+"\x00"+string(b.ID))
	})
	return out
}

// Nodes lists the nodes that blobs are placed on, or nil if the state can't be read. The list comes from the state, so
// that all nodes place blobs in the same way. Other members that the state doesn't know yet count too: otherwise a push
// could count a single node as a majority. They get the least capacity.
func (n *node) Nodes() []model.Node {
	nodes, err := n.records.Nodes()
	if err != nil {
		return nil
	}
	for _, s := range n.raft.Servers() {
		id := model.NodeID(s.ID)
		i := slices.IndexFunc(nodes, func(known model.Node) bool { return known.ID == id })
		if i < 0 && id == n.id {
			continue
		}
		if i < 0 {
			i, nodes = len(nodes), append(nodes, model.Node{ID: id, Capacity: unknownCapacity})
		}
		h, heard := n.gossip.Hint(id)
		nodes[i].Up = id == n.id || !heard || h.State == gossip.Alive || h.State == gossip.Suspect
		nodes[i].Votes = s.Suffrage == raft.Voter
	}
	return nodes
}

// recordOf returns what the state has recorded about a node, or the zero value.
func (n *node) recordOf(id model.NodeID) model.Node {
	records, _ := n.records.Nodes() // a state that can't be read stops the node
	for _, record := range records {
		if record.ID == id {
			return record
		}
	}

	return model.Node{}
}

// IsUp reports whether a node is a member that gossip has not declared dead.
func (n *node) IsUp(id model.NodeID) bool {
	return slices.ContainsFunc(n.Members(), func(m Member) bool { return m.ID == id && m.Up })
}

// memberInfo is how a node introduces itself to a cluster.
type memberInfo struct {
	ID      model.NodeID
	Name    string
	Address string
	Secrets []string // fingerprints
	Member  bool     `json:",omitempty"` // it was a member: if it isn't in the configuration, it was removed
}

func (n *node) memberInfo() memberInfo {
	return memberInfo{
		ID: n.id, Name: n.cfg.Name, Address: n.advertise,
		Secrets: n.rotator.Secrets().Fingerprints(), Member: n.identity.get().wasMember(),
	}
}

// addressOf returns a member's cluster address. It prefers the address that a live node announces by gossip to the one
// in Raft's configuration, since the node may have moved.
func (n *node) addressOf(id model.NodeID) (string, error) {
	if h, ok := n.gossip.Hint(id); ok && h.State == gossip.Alive && h.Cluster != "" {
		return h.Cluster, nil
	}
	if s, ok := n.raft.Server(id); ok && !strings.HasPrefix(string(s.Address), replacedPrefix) {
		return string(s.Address), nil
	}
	return "", fmt.Errorf("%w: %s", ErrNodeUnknown, id)
}

func (n *node) answersAt(ctx context.Context, id model.NodeID, address string) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	conn, err := n.port.Dial(ctx, transport.ProtoPeer, id, address)
	if err != nil {
		return false
	}
	_ = conn.Close()
	return true
}

// checkLeading returns an error if this node doesn't lead, or if the caller isn't a member. The error doesn't say that
// the caller was removed: the removal may still be undone. refuseRemoved reports committed removals.
func (n *node) checkLeading(caller model.NodeID) error {
	if !n.raft.Leading() {
		return errNotLeader
	}
	if _, member := n.raft.Server(caller); !member {
		return errors.New("the calling node isn't in the leader's configuration")
	}
	return nil
}

// retry repeats a call to the leader until it succeeds, for at most ten seconds, since another node may become the
// leader. It returns the errors in final at once.
func (n *node) retry(ctx context.Context, do func() error, final ...error) error {
	deadline := time.Now().Add(proposeTimeout)
	for {
		err := do()
		if err == nil || slices.ContainsFunc(final, func(kind error) bool { return errors.Is(err, kind) }) {
			return err
		}
		if time.Now().After(deadline) {
			return &model.UnavailableError{Reason: err.Error(), RetryAfter: 2 * n.cfg.RaftTimeout}
		}
		if err := wait.Sleep(ctx, retryInterval); err != nil {
			return err
		}
	}
}

// onceLogger logs a repeated failure only once, and again when the peer or the cause changes.
type onceLogger struct {
	logger *slog.Logger

	mu     sync.Mutex
	causes map[string]string
}

func (l *onceLogger) info(message string, peer model.NodeID, err error) {
	cause := string(peer)
	if err != nil {
		cause += " " + rootCause(err).Error()
	}
	l.mu.Lock()
	if l.causes == nil {
		l.causes = make(map[string]string)
	}
	known := l.causes[message] == cause
	l.causes[message] = cause
	l.mu.Unlock()
	if known {
		return
	}
	logger := l.logger
	if peer != "" {
		logger = logger.With("peer", peer)
	}
	logger.Info(message, "err", err)
}
