package cluster

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"pier/cluster/health"
	"pier/cluster/raftnet"
	"pier/internal/late"
	"pier/internal/model"
)

// waitForReplicaCheck says what a departure is waiting for while it is assessed again. The assessment verifies replicas
// only in some cases, so the text doesn't promise that.
const waitForReplicaCheck = "a check that the remaining nodes can do without it"

// removeRequest asks the leader to remove a node from the cluster.
type removeRequest struct {
	ID    model.NodeID
	Force bool
}

// Remove removes a node from the cluster. The node may answer clients until Cluster.AwaitRemoval has returned.
//
// Unless force is true, Remove rejects a removal that would lose the quorum, make pushes fail or lose the last replica
// of a blob; see health.IsUnsafe. It never removes the last voter (ErrLastVoter). It returns ErrNodeUnknown if the node
// isn't a member, and ErrNoQuorum or a *model.UnavailableError if the cluster can't commit the change right now.
func (m *membership) Remove(ctx context.Context, id model.NodeID, force bool) error {
	if _, ok := m.node.raft.Server(id); !ok {
		return fmt.Errorf("%w: %s", ErrNodeUnknown, id)
	}

	if err := m.checkOtherVoter(id); err != nil {
		return err
	}

	m.holders.observe() // The removal deletes the node's record, which AwaitRemoval needs.

	d := health.Departure{Nodes: []model.NodeID{id}, Permanent: true, Force: force}
	return m.withReservation(ctx, d, func() error {
		if force {
			return m.requestRemoval(ctx, id, true)
		}

		runs := m.node.answers(id)
		if runs {
			m.awaitMark(ctx, id)
		}

		// The leader always checks that other replicas exist. Verifying their contents first is useful only if the
		// departing node is still up, so that a damaged replica can be repaired from it.
		m.node.waits.set(id, waitForReplicaCheck)
		result, err := m.reassess(ctx, d, replicaCheck{verify: true, skip: !runs})
		if err != nil {
			return err
		}

		if err := result.status.Explain(result.pulls(), d); err != nil {
			return err
		}

		return m.requestRemoval(ctx, id, false)
	})
}

// awaitMark gives a departing node some time to apply its drain mark, after which no node can release a replica in its
// favor. It doesn't insist, because a node with a failed disk or a halted state must be removable too.
func (m *membership) awaitMark(ctx context.Context, id model.NodeID) {
	ctx, cancel := context.WithTimeout(ctx, applyTimeout)
	defer cancel()

	if err := m.reads.readIndex(ctx); err == nil {
		_ = m.node.waitAppliedOn(ctx, id, m.node.state.AppliedIndex())
	}
}

// checkOtherVoter returns ErrLastVoter if the cluster has no voter besides the given node.
func (m *membership) checkOtherVoter(id model.NodeID) error {
	for _, voter := range votersOf(m.node.raft.Servers()) {
		if voter != id {
			return nil
		}
	}

	return ErrLastVoter
}

// requestRemoval asks the leader to remove a node, and retries if the leader changes.
func (m *membership) requestRemoval(ctx context.Context, id model.NodeID, force bool) error {
	m.node.waits.set(id, "the leader to check the replicas of all blobs and remove it")

	send := func() error {
		if err := m.reads.readIndex(ctx); err != nil {
			return err
		}
		return atLeader(ctx, m.node, "remove", removeRequest{ID: id, Force: force}, m.removeHere)
	}

	return m.node.retry(ctx, func() error {
		err := send()
		if id == m.node.id && errors.Is(err, ErrNotMember) {
			return nil // An earlier attempt removed this node, but its response was lost.
		}
		return err
	}, ErrNoQuorum, health.ErrWouldLoseQuorum, health.ErrWouldStopPushes, health.ErrLastReplica)
}

// removeHere checks and carries out the removal of a node. It runs on the leader.
func (m *membership) removeHere(ctx context.Context, request removeRequest) error {
	// Two concurrent removals may each be safe alone, but not together. Each passes Raft the index of the configuration
	// that it checked, so Raft rejects the second one.
	_, configIndex := m.node.raft.Committed()

	// Delete the leftover records of removed nodes, or those nodes would still count as holding replicas.
	for _, former := range m.formerMembers() {
		if err := m.node.records.Forget(ctx, former); err != nil {
			return err
		}
	}

	if _, isMember := m.node.raft.Server(request.ID); !isMember {
		return nil
	}

	if !request.Force {
		if err := m.checkRemoval(ctx, request.ID); err != nil {
			return err
		}
	}

	// If the leader removed itself, the cluster would have to wait for an election. Instead it transfers leadership, and
	// the caller retries with the new leader.
	if request.ID == m.node.id {
		if err := m.transferHere(ctx, ""); err != nil {
			return err
		}
		return errNotLeader
	}

	if err := m.node.confirmHere(ctx); err != nil {
		return err
	}

	// Once the node is out, its record has to go too, whether or not anybody waits for that.
	return m.removeServer(late.WithoutChecks(ctx), request.ID, configIndex)
}

// removeServer removes a node from the Raft configuration and deletes its record. configIndex is the index of the
// configuration that the caller has checked. Raft rejects the removal if the configuration has changed since.
func (m *membership) removeServer(ctx context.Context, id model.NodeID, configIndex uint64) error {
	err := m.node.raft.Change(ctx, func() raft.Future {
		return m.node.raft.RemoveServer(raft.ServerID(id), configIndex, raftnet.ChangeTimeout)
	})
	if err != nil {
		return err
	}

	m.node.cfg.Logger.Info("removed a node", "peer", id)
	return m.node.records.Forget(ctx, id)
}

// formerMembers returns the nodes that are no longer in the Raft configuration but still have a record, which happens
// when a removal is interrupted.
func (m *membership) formerMembers() []model.NodeID {
	// A new node enters the configuration before it gets a record. Reading the records first ensures that it isn't
	// mistaken for a former member.
	records, _ := m.node.records.Nodes()
	servers, _ := m.node.raft.Committed()
	if len(servers) == 0 {
		return nil
	}

	// Raft's own copy of the configuration guards against a damaged copy in the state.
	servers = append(servers, m.node.raft.Servers()...)

	var former []model.NodeID
	for _, record := range records {
		if !containsServer(servers, record.ID) {
			former = append(former, record.ID)
		}
	}

	return former
}

// checkRemoval returns an error if pushes or pulls would fail after a node's removal.
func (m *membership) checkRemoval(ctx context.Context, id model.NodeID) error {
	d := health.Departure{Nodes: []model.NodeID{id}, Permanent: true}
	result, err := m.assess(ctx, d, replicaCheck{})
	if err != nil {
		return err
	}

	if result.pushes != nil {
		return result.pushes
	}

	return result.status.Explain(result.pulls(), d)
}
