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

// ResignLeadership transfers leadership to another node if this one leads. A node does so before it stops. It returns
// ErrCantLead if no other node votes.
func (m *membership) ResignLeadership(ctx context.Context) error {
	if !m.raft.Leading() {
		return nil
	}
	return m.transferHere(ctx, "")
}

// Transfer transfers leadership to a node, or to the most suitable one if the ID is empty. Any member can call it. It
// returns ErrNodeUnknown if the node isn't a member, ErrCantLead if it can't lead now, and a *model.UnavailableError
// after any other failure.
func (m *membership) Transfer(ctx context.Context, to model.NodeID) error {
	err := atLeader(ctx, m.node, "transfer", to, m.transferHere)
	if err == nil || errors.Is(err, ErrCantLead) || errors.Is(err, ErrNodeUnknown) {
		return err
	}
	return &model.UnavailableError{Reason: "leadership was not transferred: " + err.Error(), RetryAfter: m.cfg.RaftTimeout}
}

func (m *membership) transferHere(ctx context.Context, to model.NodeID) error {
	if to == m.id {
		return nil
	}
	if !slices.ContainsFunc(votersOf(m.raft.Servers()), func(id model.NodeID) bool { return id != m.id }) {
		return fmt.Errorf("%w: no other node votes yet", ErrCantLead)
	}
	if to == "" {
		return m.transferToBest(ctx)
	}
	target, ok := m.raft.Server(to)
	if !ok {
		return fmt.Errorf("%w: %s", ErrNodeUnknown, to)
	}
	neverLeads := fmt.Errorf("%w: %s runs with --voter=false; choose another node", ErrCantLead, to)
	if slices.ContainsFunc(m.Nodes(), func(n model.Node) bool { return n.ID == to && n.NonVoter }) {
		return neverLeads
	}
	if target.Suffrage != raft.Voter {
		return fmt.Errorf("%w: %s does not vote yet", ErrCantLead, to)
	}
	return m.raft.Transfer(ctx, &target, func() error {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		r, err := m.report(ctx, to)
		switch {
		case err != nil:
			return fmt.Errorf("%w: %s doesn't answer: %w", ErrCantLead, to, err)
		case r.Traits.NonVoter:
			return neverLeads
		case !r.caughtUp(m.raft.CommitIndex()):
			return fmt.Errorf("%w: %s doesn't have the newest changes yet", ErrCantLead, to)
		}
		return nil
	})
}

// transferToBest lets Raft choose the next leader, unless it might choose a cache or a node that is about to lose its
// vote.
func (m *membership) transferToBest(ctx context.Context) error {
	var ids []model.NodeID
	anyWillDo := true
	for _, n := range m.Nodes() {
		if n.Votes && n.ID != m.id {
			ids, anyWillDo = append(ids, n.ID), anyWillDo && !n.NonVoter && n.Capacity > 0
		}
	}
	if anyWillDo {
		return m.raft.Transfer(ctx, nil, nil)
	}
	return m.transferAmong(ctx, ids)
}

// transferAmong transfers leadership to the most suitable of some voters.
func (m *membership) transferAmong(ctx context.Context, ids []model.NodeID) error {
	writers, _ := m.otherWriters(ctx)
	if i := slices.IndexFunc(writers, func(id model.NodeID) bool { return slices.Contains(ids, id) }); i >= 0 {
		return m.transferHere(ctx, writers[i])
	}
	return fmt.Errorf("%w: no other voter is up to date", ErrCantLead)
}
