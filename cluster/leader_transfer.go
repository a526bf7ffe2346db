package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"pier/internal/model"
)

// ResignLeadership hands leadership to another node, which a leader should do before it shuts down. It does nothing on
// a follower. It returns ErrCantLead if there is no other voter to take over.
func (m *membership) ResignLeadership(ctx context.Context) error {
	if !m.node.raft.Leading() {
		return nil
	}

	// The next leader must not hand back to a node that is about to stop.
	m.node.handedOver.Store(&pastHandover{reason: cantWrite, time: time.Now()})

	return m.transferHere(ctx, "")
}

// Transfer makes the given node the leader. If the ID is empty, Transfer picks the most suitable voter other than the
// current leader. Transfer can be called on any member.
//
// Transfer returns ErrNodeUnknown if the node isn't a member, ErrCantLead if the node can't become the leader right
// now, and a *model.UnavailableError for any other failure.
func (m *membership) Transfer(ctx context.Context, to model.NodeID) error {
	err := atLeader(ctx, m.node, "transfer", to, m.transferOnRequest)
	if err == nil || errors.Is(err, ErrCantLead) || errors.Is(err, ErrNodeUnknown) {
		return err
	}

	return &model.UnavailableError{
		Reason:     "leadership was not transferred: " + err.Error(),
		RetryAfter: m.node.cfg.RaftTimeout,
	}
}

// transferOnRequest is the part of Transfer that runs on the current leader.
func (m *membership) transferOnRequest(ctx context.Context, to model.NodeID) error {
	if err := m.node.confirmHere(ctx); err != nil {
		return err
	}

	if to != "" && to != m.node.id {
		m.node.requestedTerm.Store(m.node.raft.CurrentTerm() + 1)
	}

	return m.transferHere(ctx, to)
}

// transferHere hands this node's leadership to the given voter, or to the most suitable one if the ID is empty.
func (m *membership) transferHere(ctx context.Context, to model.NodeID) error {
	if to == m.node.id {
		return nil
	}
	if err := m.checkOtherVoter(m.node.id); err != nil {
		return fmt.Errorf("%w: no other node votes yet", ErrCantLead)
	}

	if to == "" {
		return m.transferToBest(ctx)
	}

	target, ok := m.node.raft.Server(to)
	if !ok {
		return fmt.Errorf("%w: %s", ErrNodeUnknown, to)
	}
	if m.node.recordOf(to).NonVoter {
		return nonVoterCantLead(to)
	}
	if target.Suffrage != raft.Voter {
		return fmt.Errorf("%w: %s does not vote yet", ErrCantLead, to)
	}

	if m.node.isStalled() {
		return m.transferStalled(ctx, to)
	}

	return m.node.raft.Transfer(ctx, &target, func() error { return m.checkCanLead(ctx, to) })
}

// checkCanLead asks a voter for its status, and returns ErrCantLead unless it could take over as the leader right away.
func (m *membership) checkCanLead(ctx context.Context, id model.NodeID) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()

	r, err := m.node.report(ctx, id)
	switch {
	case err != nil:
		return fmt.Errorf("%w: %s doesn't answer: %w", ErrCantLead, id, err)
	case r.Traits.NonVoter:
		return nonVoterCantLead(id)
	case !r.caughtUp(m.node.raft.CommitIndex()):
		return fmt.Errorf("%w: %s doesn't have the newest changes yet", ErrCantLead, id)
	}

	return nil
}

func nonVoterCantLead(id model.NodeID) error {
	return fmt.Errorf("%w: %s runs with --voter=false; choose another node", ErrCantLead, id)
}

// transferToBest transfers leadership to the most suitable other voter. It leaves the choice to Raft, unless Raft might
// pick a cache node or a node that is about to lose its vote.
func (m *membership) transferToBest(ctx context.Context) error {
	if m.node.isStalled() {
		return m.transferStalled(ctx, "")
	}

	var candidates []model.NodeID
	allSuitable := true
	for _, n := range m.node.Nodes() {
		if !n.Votes || n.ID == m.node.id {
			continue
		}

		candidates = append(candidates, n.ID)
		if n.NonVoter || n.Capacity <= 0 {
			allSuitable = false
		}
	}

	if allSuitable {
		return m.node.raft.Transfer(ctx, nil, nil)
	}

	return m.transferAmong(ctx, candidates)
}

// transferAmong transfers leadership to the most suitable candidate that is up to date and has a working disk.
func (m *membership) transferAmong(ctx context.Context, candidates []model.NodeID) error {
	writers, _ := m.node.otherWriters(ctx)
	for _, id := range writers {
		if slices.Contains(candidates, id) {
			return m.transferHere(ctx, id)
		}
	}

	return fmt.Errorf("%w: no other voter is up to date", ErrCantLead)
}
