package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"pier/cluster/raftnet"
	"pier/internal/model"
)

type removeRequest struct {
	ID    model.NodeID
	Force bool
}

// Remove removes a node from the cluster. Without force it refuses a removal that loses the quorum (ErrWouldLoseQuorum)
// or the last copy of a blob (ErrLastCopy). It never removes the last voter. It returns ErrNodeUnknown if the node
// isn't a member, and ErrNoQuorum or a *model.UnavailableError if the cluster can't decide now.
func (m *membership) Remove(ctx context.Context, id model.NodeID, force bool) error {
	if _, ok := m.raft.Server(id); !ok {
		return fmt.Errorf("%w: %s", ErrNodeUnknown, id)
	}
	if !slices.ContainsFunc(votersOf(m.raft.Servers()), func(v model.NodeID) bool { return v != id }) {
		return fmt.Errorf("%w: no other node votes", ErrWouldLoseQuorum) // force can't change that
	}
	return m.retry(ctx, func() error {
		err := m.reads.ReadIndex(ctx)
		if err == nil {
			err = atLeader(ctx, m.node, "remove", removeRequest{ID: id, Force: force}, m.removeHere)
		}
		if id == m.id && errors.Is(err, ErrNotMember) {
			return nil // it worked, and only the answer was lost
		}
		return err
	}, ErrNoQuorum, ErrWouldLoseQuorum, ErrLastCopy)
}

// removeHere removes a node. It runs on the leader. Two removals may each be safe alone, but not together. So each
// passes the index of the configuration that it checked, and Raft refuses the second one.
func (m *membership) removeHere(ctx context.Context, r removeRequest) error {
	_, configuration := m.raft.Committed()
	for _, former := range m.formerMembers() { // they would still count as holders of blobs
		if err := m.records.Forget(ctx, former); err != nil {
			return err
		}
	}
	if _, ok := m.raft.Server(r.ID); !ok {
		return nil
	}
	if !r.Force {
		if err := m.checkRemoval(ctx, r.ID); err != nil {
			return err
		}
	}
	// If the leader removed itself, the cluster would have to wait for an election. So it transfers leadership, and the
	// caller tries again at the new leader.
	if r.ID == m.id {
		return cmp.Or(m.transferHere(ctx, ""), errNotLeader)
	}
	return m.removeServer(ctx, r.ID, configuration)
}

// removeServer removes a node from the configuration and from the records. configuration is the index of the
// configuration that the caller has checked: if there is a newer one, Raft refuses the removal.
func (m *membership) removeServer(ctx context.Context, id model.NodeID, configuration uint64) error {
	err := m.raft.Change(ctx, func() raft.Future {
		return m.raft.RemoveServer(raft.ServerID(id), configuration, raftnet.ChangeTimeout)
	})
	if err != nil {
		return err
	}
	m.cfg.Logger.Info("removed a node", "peer", id)
	return m.records.Forget(ctx, id)
}

// formerMembers returns the nodes that have a record and are not in the configuration: their removal was interrupted.
func (m *membership) formerMembers() []model.NodeID {
	records, _ := m.records.Nodes()
	servers, _ := m.raft.Committed() // read after the records: a node joins before it gets a record
	if len(servers) == 0 {
		return nil
	}
	var out []model.NodeID
	for _, r := range records {
		if !slices.ContainsFunc(servers, func(s raft.Server) bool { return model.NodeID(s.ID) == r.ID }) {
			out = append(out, r.ID)
		}
	}
	return out
}

// checkRemoval returns an error if the remaining nodes would have no quorum, or would lack a blob.
func (m *membership) checkRemoval(ctx context.Context, id model.NodeID) error {
	if err := m.checkQuorumWithout(ctx, id); err != nil {
		return err
	}
	digests, total, err := m.copies.OnlyOn(ctx, id, 10)
	if err != nil {
		return fmt.Errorf("look for blobs that only the removed node holds: %w", err)
	}
	if total > 0 {
		return fmt.Errorf("%w: %d, such as %v", ErrLastCopy, total, digests)
	}
	return nil
}

func (m *membership) checkQuorumWithout(ctx context.Context, id model.NodeID) error {
	rest := slices.DeleteFunc(votersOf(m.raft.Servers()), func(v model.NodeID) bool { return v == id })
	if live := m.countLive(ctx, rest); live < len(rest)/2+1 {
		return fmt.Errorf("%w: %d of the %d remaining voters are alive", ErrWouldLoseQuorum, live, len(rest))
	}
	return nil
}

// countLive calls the nodes themselves, since gossip takes seconds to notice a dead one.
func (m *membership) countLive(ctx context.Context, ids []model.NodeID) int {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	var live atomic.Int64
	parallel(ids, func(_ int, id model.NodeID) {
		if _, err := m.report(ctx, id); err == nil {
			live.Add(1)
		}
	})
	return int(live.Load())
}
