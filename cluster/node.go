package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"pier/cluster/gossip"
	"pier/cluster/health"
	"pier/cluster/raftnet"
	"pier/cluster/rotation"
	"pier/cluster/transport"
	"pier/internal/late"
	"pier/internal/logqueue"
	"pier/internal/model"
	"pier/internal/peerstats"
	"pier/internal/wait"
)

// node holds what all parts of a Cluster share: this node's identity, its state and its connections.
type node struct {
	cfg       Config
	id        model.NodeID
	advertise string // the address at which other nodes reach this node's cluster port
	started   time.Time
	rewound   bool // whether the state had lost entries at startup; see IsReplaying

	state    State
	records  Metadata
	identity *identityStore
	rotator  *rotation.Rotator

	port    *transport.Port
	raft    *raftnet.Raft
	gossip  *gossip.Members
	peers   *peers
	prober  prober
	contact contact

	lease    lease
	renewals renewals

	handedOver    atomic.Pointer[pastHandover]
	requestedTerm atomic.Uint64 // the term of the last leader to which this node handed over on an operator's request

	dialConfirmed, dialRefuted atomic.Bool // the outcomes that DialBack has had since the start

	joinFault atomic.Pointer[error] // why the last attempt to form or join a cluster failed
	ready     chan struct{}         // closed when startup is complete; see Ready
	stopping  atomic.Bool           // see AnnounceStop
	leaving   atomic.Bool           // set once Leave asks the leader to remove this node
	waits     waits
	log       onceLogger
}

// ID returns this node's ID.
func (n *node) ID() model.NodeID { return n.id }

// Addr returns the host:port address to which the cluster port is bound.
func (n *node) Addr() string { return n.port.Addr() }

// Advertised returns the host:port address at which other nodes reach this node's cluster port.
func (n *node) Advertised() string { return n.advertise }

// Ready returns a channel that is closed once this node is a member, has caught up with the leader, and has recorded
// its start in the replicated state.
func (n *node) Ready() <-chan struct{} { return n.ready }

// IsReady reports whether this node has finished starting up. It is the non-blocking form of Ready.
func (n *node) IsReady() bool { return isClosed(n.ready) }

// Term returns the current Raft term.
func (n *node) Term() uint64 { return n.raft.CurrentTerm() }

// Leader returns the ID of the current leader, or false if this node doesn't know of a leader.
func (n *node) Leader() (model.NodeID, bool) { return n.raft.Leader() }

// Leaderless returns how long this node has been without a leader, or 0 if it currently has one.
func (n *node) Leaderless() time.Duration { return n.raft.Leaderless() }

// Role returns this node's Raft role: "leader", "voter" or "nonvoter".
func (n *node) Role() string { return n.roleOf(n.id) }

func (n *node) roleOf(id model.NodeID) string {
	if leader, ok := n.raft.Leader(); ok && leader == id {
		return "leader"
	}
	if server, ok := n.raft.Server(id); ok && server.Suffrage == raft.Voter {
		return "voter"
	}

	return "nonvoter"
}

// Voting reports whether this node is allowed to take part in elections. After a start, voting stays disabled until
// other nodes have confirmed that it is safe; see voteKeeper.
func (n *node) Voting() bool { return n.raft.Transport.VotesFrom() != nil }

// MembershipError returns ErrNotMember if this node was removed from the cluster, and nil otherwise.
func (n *node) MembershipError() error {
	if n.identity.isRemoved() {
		return ErrNotMember
	}

	return nil
}

// JoinFault returns an error that tells the operator why this node hasn't formed or joined a cluster yet, and what to
// do about it. It returns nil if the node is in a cluster, or hasn't finished its first attempt.
func (n *node) JoinFault() error {
	if fault := n.joinFault.Load(); fault != nil {
		return *fault
	}

	return nil
}

// aloneError returns the error for a request that fails because there is no leader. That is normally ErrNoQuorum. If
// this node hasn't joined a cluster yet, advice about a lost quorum would mislead, so the error says what the node is
// waiting for instead.
func (n *node) aloneError() error {
	if fault := n.JoinFault(); fault != nil {
		return &model.UnavailableError{Reason: "this node has not joined a cluster yet: " + fault.Error()}
	}

	return ErrNoQuorum
}

// unknownCapacity is the capacity assumed for a member that hasn't recorded its start yet. It isn't 0, because that
// would make the member count as a cache node.
const unknownCapacity = 1

// Members returns the nodes in the Raft configuration, sorted by name.
func (n *node) Members() []health.Member {
	records, _ := n.records.Nodes()

	var members []health.Member
	for _, server := range n.raft.Servers() {
		members = append(members, n.describeMember(server, records))
	}

	slices.SortFunc(members, func(a, b health.Member) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
	})
	return members
}

// describeMember combines what the Raft configuration, the node records and gossip say about one member.
func (n *node) describeMember(server raft.Server, records []model.Node) health.Member {
	id := model.NodeID(server.ID)

	member := health.Member{
		Role:     n.roleOf(id),
		State:    n.gossipState(id),
		Self:     id == n.id,
		Capacity: unknownCapacity,
	}
	if i := indexOfNode(records, id); i >= 0 {
		member.Node = records[i]
	}

	member.ID = id
	member.Cluster = string(server.Address)
	member.Votes = server.Suffrage == raft.Voter

	if member.Self {
		member.Name = n.cfg.Name
		member.API = n.cfg.API
	} else if hint, ok := n.gossip.Hint(id); ok {
		member.Name = hint.Name
		member.API = hint.API
	}
	member.Up = n.isUp(id)

	return member
}

// indexOfNode returns the position of the node with the given ID in nodes, or -1 if it isn't there.
func indexOfNode(nodes []model.Node, id model.NodeID) int {
	return slices.IndexFunc(nodes, func(n model.Node) bool { return n.ID == id })
}

// Nodes returns the nodes on which blobs are placed, or nil if the state can't be read.
//
// The list comes from the replicated state, so that all nodes compute the same placement. Peers that are in the Raft
// configuration but haven't recorded their start yet are added with the smallest possible capacity. If they were left
// out, a push could mistake a single node for a majority.
func (n *node) Nodes() []model.Node {
	nodes, err := n.records.Nodes()
	if err != nil {
		return nil
	}

	for _, server := range n.raft.Servers() {
		id := model.NodeID(server.ID)
		i := indexOfNode(nodes, id)
		if i < 0 && id == n.id {
			continue
		}
		if i < 0 {
			i = len(nodes)
			nodes = append(nodes, model.Node{ID: id, Capacity: unknownCapacity})
		}

		nodes[i].Up = n.isUp(id)
		nodes[i].Votes = server.Suffrage == raft.Voter
	}

	return nodes
}

// recordOf returns a node's record in the local state, or the zero value if it has no record.
func (n *node) recordOf(id model.NodeID) model.Node {
	records, _ := n.records.Nodes() // The state logs why it can't be read.
	if i := indexOfNode(records, id); i >= 0 {
		return records[i]
	}

	return model.Node{}
}

// gossipState returns what gossip says about a member. A member that gossip hasn't heard of is suspect, because this
// node may have just started and not know any peers yet.
func (n *node) gossipState(id model.NodeID) string {
	if id == n.id {
		return gossip.Alive
	}

	hint, _ := n.gossip.Hint(id)
	return cmp.Or(hint.State, gossip.Suspect)
}

// isUp returns a member's model.Node.Up.
func (n *node) isUp(id model.NodeID) bool {
	state := n.gossipState(id)
	return state == gossip.Alive || state == gossip.Suspect
}

// Health returns this node's opinion of another node. It doesn't contact that node.
func (n *node) Health(id model.NodeID) peerstats.Health {
	_, isMember := n.raft.Server(id)
	return n.cfg.PeerStats.Health(model.Node{ID: id, Up: isMember && n.isUp(id)})
}

// memberInfo is the request with which a node asks to join a cluster or to change its address.
type memberInfo struct {
	ID      model.NodeID
	Name    string
	Address string
	// Secrets holds the fingerprints of the node's cluster secrets.
	Secrets []string
	// Member is true if the node has been a member before. If such a node isn't in the configuration, it was removed.
	Member bool `json:",omitempty"`
}

func (n *node) memberInfo() memberInfo {
	return memberInfo{
		ID:      n.id,
		Name:    n.cfg.Name,
		Address: n.advertise,
		Secrets: n.rotator.Fingerprints(),
		Member:  n.identity.get().wasMember(),
	}
}

// addressOf returns a member's cluster address, or ErrNodeUnknown. Because the member may have moved, the address that
// it announces through gossip takes precedence over the one in the Raft configuration.
func (n *node) addressOf(id model.NodeID) (string, error) {
	hint, ok := n.gossip.Hint(id)
	if ok && hint.State == gossip.Alive && hint.Cluster != "" {
		return hint.Cluster, nil
	}

	server, ok := n.raft.Server(id)
	if ok && !health.IsReplaced(string(server.Address)) {
		return string(server.Address), nil
	}

	return "", fmt.Errorf("%w: %s", ErrNodeUnknown, id)
}

// memberAddress is like addressOf, but also returns ErrNodeUnknown for a node that only gossip knows.
func (n *node) memberAddress(id model.NodeID) (string, error) {
	if _, isMember := n.raft.Server(id); !isMember || n.identity.wasRemoved(id) {
		return "", fmt.Errorf("%w: %s", ErrNodeUnknown, id)
	}

	return n.addressOf(id)
}

// answersAt reports whether the node with the given ID completes a TLS handshake at address within two seconds.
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

// checkLeading returns an error unless this node is the leader and the caller is a member.
//
// checkLeading never tells the caller that it was removed, because an uncommitted removal may still be rolled back.
// Committed removals are reported by refuseRemoved.
func (n *node) checkLeading(caller model.NodeID) error {
	if !n.raft.Leading() {
		return errNotLeader
	}
	if _, isMember := n.raft.Server(caller); !isMember {
		return errors.New("the calling node isn't in the leader's configuration")
	}

	return nil
}

// retry calls do until it succeeds, is abandoned, or fails with one of the permanent errors, so that a request to the
// leader survives an election. After proposeTimeout, it gives up with a *model.UnavailableError.
func (n *node) retry(ctx context.Context, do func() error, permanent ...error) error {
	deadline := time.Now().Add(proposeTimeout)
	for {
		err := do()
		if err == nil {
			return nil
		}

		isPermanent := slices.ContainsFunc(permanent, func(target error) bool { return errors.Is(err, target) })
		if isPermanent || errors.Is(err, late.ErrAbandoned) {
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

// onceLogger keeps retry loops from flooding the log. It rarely repeats a message, unless the peer or the root cause of
// the error has changed.
type onceLogger struct {
	logger  *slog.Logger
	repeats logqueue.Repeats
}

func (l *onceLogger) info(message string, peer model.NodeID, err error) {
	key := message + " " + string(peer)
	if err != nil {
		key += " " + rootCause(err).Error()
	}
	if !l.repeats.Allow(key) {
		return
	}

	logger := l.logger
	if peer != "" {
		logger = logger.With("peer", peer)
	}
	logger.Info(message, "err", err)
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// votersOf returns the IDs of the voters in a Raft configuration.
func votersOf(servers []raft.Server) []model.NodeID {
	var voters []model.NodeID
	for _, server := range servers {
		if server.Suffrage == raft.Voter {
			voters = append(voters, model.NodeID(server.ID))
		}
	}

	return voters
}
