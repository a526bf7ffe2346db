package cluster

import (
	"context"
	"math/rand/v2"
	"time"

	"pier/cluster/health"
	"pier/internal/model"
	"pier/internal/wait"
)

// Leave removes this node from the cluster. It first waits until every blob has a write quorum of replicas on the other
// nodes, because one of those nodes may fail next. Then Leave calls finishRequests, which should let client requests
// finish while this node is still a member. After Leave has succeeded, Run and any later call of New return ErrLeft.
//
// Leave returns the same errors as Remove. If force is true, it waits for replicas only while other nodes are still
// fetching blobs.
func (m *membership) Leave(ctx context.Context, force bool, finishRequests func()) error {
	if err := m.checkOtherVoter(m.node.id); err != nil {
		return err
	}

	d := health.Departure{Nodes: []model.NodeID{m.node.id}, Permanent: true, Force: force}
	err := m.withReservation(ctx, d, func() error {
		if err := m.awaitVerifiedReplicas(ctx, d, replicaCheck{durable: true}); err != nil {
			return err
		}

		m.node.waits.set(m.node.id, "the requests of its clients to finish")
		finishRequests()

		if err := m.handOver(ctx, d); err != nil {
			return err
		}

		m.node.leaving.Store(true)
		return m.requestRemoval(ctx, m.node.id, force)
	})
	if err != nil {
		m.node.leaving.Store(false)
		m.replicas.SetLeaving(false)
		return err
	}

	if err := m.node.identity.update(func(id *identity) { id.advance(eventLeft) }); err != nil {
		return err
	}

	m.leave.Do(func() { close(m.left) })
	return nil
}

// handOver waits until the other nodes also have the blobs of the most recent pushes. During that wait, pushes still
// count this node's replicas, because a small cluster can't reach its write quorum without them. handOver then excludes
// this node's replicas from the count, and checks again. If a blob has too few replicas now, handOver starts over after
// a random delay.
func (m *membership) handOver(ctx context.Context, d health.Departure) error {
	check := replicaCheck{durable: true}

	for {
		if err := m.awaitReplicas(ctx, d, check); err != nil {
			return err
		}

		// The assessment reads the latest state, so it sees every blob whose push relied on a replica on this node.
		began := time.Now()
		m.replicas.SetLeaving(true)
		result, err := m.reassess(ctx, d, check)
		if err != nil || result.stranded.Blobs == 0 || d.Force {
			return err
		}

		m.replicas.SetLeaving(false)
		if err := wait.Sleep(ctx, rand.N(retryInterval+4*time.Since(began))); err != nil {
			return err
		}
	}
}
