package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"pier/cluster/raftnet"
	"pier/internal/model"
)

type removeRequest struct {
	ID    model.NodeID
	Force bool
}

// Remove removes a node from the cluster. Without force it refuses a removal that loses the quorum
// (ErrWouldLoseQuorum), stops pushes (ErrWouldStopPushes) or loses the last replica of a blob (ErrLastCopy). It never
// removes the last voter (ErrLastVoter). It returns ErrNodeUnknown if the node isn't a member, and ErrNoQuorum or a
// *model.UnavailableError if the cluster can't decide now.
func (m *membership) Remove(ctx context.Context, id model.NodeID, force bool) error {
	if _, ok := m.raft.Server(id); !ok {
		return fmt.Errorf("%w: %s", ErrNodeUnknown, id)
	}

	if err := m.checkOtherVoter(id); err != nil {
		return err
	}

	d := departure{Nodes: []model.NodeID{id}, Permanent: true, Force: force}
	return m.withReservation(ctx, d, func() error {
		if force {
			return m.requestRemoval(ctx, id, true)
		}

		// The leader checks the replicas in any case. Verifying them first helps only while the node can repair them.
		m.waits.set(id, "other nodes to verify the blobs of which they will have the last replica")
		result, err := m.reassess(ctx, d, replicaCheck{verify: true, skip: !m.answers(id)})
		if err != nil {
			return err
		}

		if err := result.status.explain(result.pulls(), d); err != nil {
			return err
		}

		return m.requestRemoval(ctx, id, false)
	})
}

// checkOtherVoter returns ErrLastVoter unless another node than id votes.
func (m *membership) checkOtherVoter(id model.NodeID) error {
	if !slices.ContainsFunc(votersOf(m.raft.Servers()), func(voter model.NodeID) bool { return voter != id }) {
		return ErrLastVoter
	}

	return nil
}

// requestRemoval asks the leader to remove a node.
func (m *membership) requestRemoval(ctx context.Context, id model.NodeID, force bool) error {
	m.waits.set(id, "the leader to check the replicas of all blobs and remove it")

	return m.retry(ctx, func() error {
		err := m.reads.ReadIndex(ctx)
		if err == nil {
			err = atLeader(ctx, m.node, "remove", removeRequest{ID: id, Force: force}, m.removeHere)
		}
		if id == m.id && errors.Is(err, ErrNotMember) {
			return nil // it worked, and only the answer was lost
		}
		return err
	}, ErrNoQuorum, ErrWouldLoseQuorum, ErrWouldStopPushes, ErrLastCopy)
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

// checkRemoval returns an error if pushes or pulls would fail after a node's removal.
func (m *membership) checkRemoval(ctx context.Context, id model.NodeID) error {
	d := departure{Nodes: []model.NodeID{id}, Permanent: true}
	result, err := m.assess(ctx, d, replicaCheck{})
	if err != nil {
		return err
	}

	return cmp.Or(result.pushes, result.status.explain(result.pulls(), d))
}
