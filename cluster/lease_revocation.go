package cluster

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"pier/internal/model"
	"pier/internal/peerrpc"
	"pier/internal/wait"
)

// A change that takes access away holds on a node once the node has applied it, or has lost the lease that it had. A
// lease that begins later includes the change. This file waits for one or the other, on every node.

// Unconfirmed describes a node that hasn't confirmed a change. Its lease has ended, so it answers no client from its
// own state, unless it has one of the exemptions below, or its operator has called Cluster.ServeStale.
type Unconfirmed struct {
	Name string
	// IgnoresLeases is true if the node last started with a version of Pier that has no leases.
	IgnoresLeases bool
	// ServesStale is true if the node is known to run with Config.ServeStale.
	ServesStale bool
}

// AwaitRevocations waits until every change that was acknowledged before the call holds on every node. That takes at
// most one model.LeaseTime after a majority has applied the changes. It returns the members that haven't confirmed
// them, sorted by name.
//
// If no majority confirms the changes within one lease, AwaitRevocations also returns ErrUnconfirmed. Otherwise it
// fails only if ctx is canceled.
func (c *Cluster) AwaitRevocations(ctx context.Context) ([]Unconfirmed, error) {
	pending, err := c.holders.await(ctx, func(model.NodeID) bool { return true })

	var members []Unconfirmed
	for _, h := range pending {
		if h.isMember {
			members = append(members, h.Unconfirmed)
		}
	}

	slices.SortFunc(members, func(a, b Unconfirmed) int { return strings.Compare(a.Name, b.Name) })
	return members, err
}

// AwaitRemoval is like AwaitRevocations, for a node that Remove has just removed. It waits until that node knows of its
// removal, or has lost its lease. In the second case, it returns the node.
func (c *Cluster) AwaitRemoval(ctx context.Context, id model.NodeID) (*Unconfirmed, error) {
	if id == c.id {
		c.setRemoved(id)
		return nil, nil
	}

	pending, err := c.holders.await(ctx, func(other model.NodeID) bool { return other == id })
	if len(pending) == 0 {
		return nil, err
	}
	return &pending[0].Unconfirmed, err
}

// await waits until each selected node has confirmed the acknowledged changes, or has lost the lease that it may have
// had. It returns the nodes of the second kind.
func (hs *leaseHolders) await(ctx context.Context, selected func(model.NodeID) bool) ([]holder, error) {
	count := newLeaseCount(hs.list(), votersOf(hs.node.raft.Servers()), selected)
	confirmations := make(chan confirmation, len(count.pending))

	holders := slices.Collect(maps.Values(count.pending))
	stopAsking := wait.InBackground(ctx, func(ctx context.Context) { hs.askAll(ctx, holders, confirmations) })
	defer stopAsking()

	for {
		end := count.end()
		if !time.Now().Before(end) {
			return count.result()
		}

		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case confirmed := <-confirmations:
			count.add(confirmed)
		case <-time.After(time.Until(end)):
		}
	}
}

// confirmation says that a change holds on a node, and which other nodes may have a lease from before that change.
type confirmation struct {
	from model.NodeID
	renewalHistory
}

// askAll asks the leader which changes have been acknowledged, and then asks each node to confirm them.
func (hs *leaseHolders) askAll(ctx context.Context, holders []holder, confirmed chan<- confirmation) {
	var index uint64
	err := wait.Retry(ctx, peerBackoff.First, func() bool {
		var err error
		index, err = hs.reads.reads.wait(ctx)
		return err == nil
	})
	if err != nil {
		return
	}

	peerrpc.Each(holders, func(_ int, h holder) { hs.askUntilConfirmed(ctx, h, index, confirmed) })
}

// askUntilConfirmed sends the confirmation of a node to confirmed, or gives up when ctx is canceled.
func (hs *leaseHolders) askUntilConfirmed(ctx context.Context, h holder, index uint64, confirmed chan<- confirmation) {
	_ = wait.Backoff{First: peerBackoff.First, Longest: time.Second}.Retry(ctx, func() bool {
		var history renewalHistory
		var err error
		if h.isMember {
			history, err = hs.askApplied(ctx, h.id, index)
		} else {
			err = hs.dismiss(ctx, h)
		}

		if err == nil {
			confirmed <- confirmation{h.id, history}
		}
		return err == nil
	})
}

// askApplied waits until a member, which may be this node, has applied the log entry at index.
func (hs *leaseHolders) askApplied(ctx context.Context, id model.NodeID, index uint64) (renewalHistory, error) {
	if id == hs.node.id {
		return hs.node.serveApplied(ctx, id, index)
	}

	var response []byte
	if err := hs.node.peers.call(ctx, id, "applied", index, &response); err != nil {
		return renewalHistory{}, err
	}

	// A node of version 1.0.0-rc.1 sends no history, and the empty one rules out no lease.
	var history renewalHistory
	if len(response) == 0 {
		return history, nil
	}

	err := json.Unmarshal(response, &history)
	return history, err
}

// serveApplied waits until this node has applied the log entry at index, and returns the leases that it has helped to
// renew. Any lease that it helps to renew afterwards includes that entry.
func (n *node) serveApplied(ctx context.Context, _ model.NodeID, index uint64) (renewalHistory, error) {
	if err := n.state.WaitApplied(ctx, index); err != nil {
		return renewalHistory{}, err
	}

	return n.renewalHistory(), nil
}

// dismiss tells a former member that it was removed, after which it answers no client.
func (hs *leaseHolders) dismiss(ctx context.Context, h holder) error {
	// A removal that isn't committed yet may still be rolled back.
	committed, _ := hs.node.raft.Committed()
	if h.address == "" || len(committed) == 0 || containsServer(committed, h.id) {
		return ErrNodeUnknown
	}

	if err := hs.node.peers.callAt(ctx, h.id, h.address, "dismiss", struct{}{}, nil); err != nil {
		return err
	}

	hs.forget(h.id)
	return nil
}

func (n *node) serveDismiss(_ context.Context, from model.NodeID, _ struct{}) (struct{}, error) {
	n.setRemoved(from)
	return struct{}{}, nil
}

// leaseCount works out how long a change has to wait for the nodes that haven't confirmed it. It does no I/O.
type leaseCount struct {
	voters   []model.NodeID
	selected func(model.NodeID) bool
	began    time.Time

	pending   map[model.NodeID]holder
	confirmed map[model.NodeID]bool

	// confirmedVoters counts the voters that have applied the change, and majorityAt is when they became a majority. No
	// lease that begins after that time lacks the change.
	confirmedVoters int
	majorityAt      time.Time

	// These fields combine the voters' histories. With the leader's and a majority's, they cover every lease that began
	// after completeSince.
	hasLeader     bool
	completeSince time.Time
	renewedAt     map[model.NodeID]time.Time
}

func newLeaseCount(
	holders map[model.NodeID]holder, voters []model.NodeID, selected func(model.NodeID) bool,
) *leaseCount {
	return &leaseCount{
		voters:    voters,
		selected:  selected,
		began:     time.Now(),
		pending:   holders,
		confirmed: make(map[model.NodeID]bool),
		renewedAt: make(map[model.NodeID]time.Time),
	}
}

// add counts a confirmation that has just arrived. The time that it spent on its way only makes leases look younger.
func (t *leaseCount) add(c confirmation) {
	now := time.Now()
	t.confirmed[c.from] = true
	delete(t.pending, c.from)

	if !slices.Contains(t.voters, c.from) {
		return
	}

	t.confirmedVoters++
	if t.majorityAt.IsZero() && 2*t.confirmedVoters > len(t.voters) {
		t.majorityAt = now
	}

	t.hasLeader = t.hasLeader || c.Leads
	t.completeSince = latest(t.completeSince, now.Add(-c.Span))

	for id, age := range c.Ages {
		t.renewedAt[id] = latest(t.renewedAt[id], now.Add(-age))

		// This node may have started after the other one was removed, or may not know yet that it has joined.
		if _, isKnown := t.pending[id]; !isKnown && !t.confirmed[id] {
			t.pending[id] = holder{id: id, Name: string(id)}
		}
	}
}

// end returns when the wait is over, unless more confirmations arrive.
func (t *leaseCount) end() time.Time {
	if t.majorityAt.IsZero() {
		return t.began.Add(model.LeaseTime)
	}

	// Only the leader knows of a node that holds a lease, although this one has never heard of it.
	end := t.majorityAt
	if !t.hasLeader && t.isWaitingForVoter() {
		return end.Add(model.LeaseTime)
	}

	for id := range t.pending {
		if t.selected(id) {
			end = latest(end, t.lastRenewal(id).Add(model.LeaseTime))
		}
	}
	return end
}

func (t *leaseCount) isWaitingForVoter() bool { return t.confirmedVoters < len(t.voters) }

// lastRenewal returns the latest time at which a node may have begun a lease that lacks the change.
func (t *leaseCount) lastRenewal(id model.NodeID) time.Time {
	last := latest(t.completeSince, t.renewedAt[id])
	if !t.hasLeader || last.After(t.majorityAt) {
		return t.majorityAt
	}
	return last
}

// result returns the selected nodes that haven't confirmed the change.
func (t *leaseCount) result() ([]holder, error) {
	var unconfirmed []holder
	for id, h := range t.pending {
		if t.selected(id) {
			unconfirmed = append(unconfirmed, h)
		}
	}

	if t.majorityAt.IsZero() {
		return unconfirmed, ErrUnconfirmed
	}
	return unconfirmed, nil
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
