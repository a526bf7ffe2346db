package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"pier/internal/model"
	"pier/internal/units"
	"pier/internal/wait"
)

// stallTime is how long no node must have been fetching blobs for a wait to count as hopeless. New uploads count as
// being fetched only after their grace period.
const stallTime = model.UploadGrace + 2*time.Second

// Drain prepares a node for a stop: it gives up leadership, and other nodes copy the blobs that only it has. It still
// votes. Until Undrain, it gets new blobs only if too few other nodes can take them, and every other departure has to
// be safe without it.
//
// Unless force is true, Drain returns ErrWouldLoseQuorum or ErrWouldStopPushes if the cluster can't do without the
// node, and ErrCantLead if the node leads and no other node can. It returns ErrNodeUnknown if the node isn't a member.
// ErrDeparting says that another command is draining or removing the node.
// After any error the node is drained only if it was before.
func (m *membership) Drain(ctx context.Context, id model.NodeID, force bool) error {
	d := departure{Nodes: []model.NodeID{id}, Drains: true, Force: force}

	return m.withReservation(ctx, d, func() error {
		if leader, ok := m.raft.Leader(); ok && leader == id {
			m.waits.set(id, "another node to take over the leadership")
			if err := m.Transfer(ctx, ""); err != nil && !force {
				return err
			}
		}

		return m.awaitVerifiedReplicas(ctx, d, replicaCheck{})
	})
}

// Undrain lets the cluster place new blobs on a drained node again. It returns ErrNodeUnknown if the node isn't a
// member.
func (m *membership) Undrain(ctx context.Context, id model.NodeID) error {
	if _, ok := m.raft.Server(id); !ok {
		return fmt.Errorf("%w: %s", ErrNodeUnknown, id)
	}

	return m.records.Mark(ctx, id, m.recordOf(id).Away, false)
}

// withReservation marks the one node of a departure as drained if the cluster can do without it, and then calls do. If
// do fails, the mark is taken back.
//
// The leader grants one reservation at a time, so of two operators who act at once, the second is refused. Safety
// doesn't depend on that, since leaders change: do assesses the departure again, and then sees every earlier mark.
func (m *membership) withReservation(ctx context.Context, d departure, do func() error) error {
	id := d.Nodes[0]
	d.Coordinator = m.id

	if !m.waits.begin(id, "the leader to check that the cluster can do without it") && !d.Force {
		return ErrDeparting
	}
	defer m.waits.clear(id)

	if err := m.reads.ReadIndex(ctx); err != nil {
		return err
	}
	wasDrained := m.recordOf(id).Draining

	err := m.retry(ctx, func() error {
		if leader, _ := m.raft.Leader(); m.recordOf(leader).IsLegacy() {
			return m.reserveHere(ctx, d)
		}
		return atLeader(ctx, m.node, "reserve", d, m.reserveHere)
	}, ErrWouldLoseQuorum, ErrWouldStopPushes, ErrNodeUnknown, ErrDeparting)
	if IsUnsafe(err) || errors.Is(err, ErrNodeUnknown) || errors.Is(err, ErrDeparting) {
		return err
	}

	if err == nil {
		err = do()
	}
	if err == nil || wasDrained {
		return err
	}

	if failed := m.records.Mark(context.WithoutCancel(ctx), id, m.recordOf(id).Away, false); failed != nil {
		return fmt.Errorf("%w; the node may still be drained, which `pier cluster undrain` ends", err)
	}

	return err
}

// reserveHere marks the node of a departure as drained if pushes would work without it.
func (m *membership) reserveHere(ctx context.Context, d departure) error {
	return m.serialize(ctx, func() error {
		result, err := m.assess(ctx, d, replicaCheck{skip: true})
		if err != nil {
			return err
		}

		if result.pushes != nil && !d.Force {
			return result.pushes
		}

		// Two commands must not share a reservation, because the one that fails would take it back.
		id := d.Nodes[0]
		runsAnother := func(n NodeStatus) bool { return n.ID != d.Coordinator && n.waits[id] != "" }
		if slices.ContainsFunc(result.status.Nodes, runsAnother) && !d.Force {
			return ErrDeparting
		}

		return m.records.Mark(ctx, id, m.recordOf(id).Away, true)
	})
}

// awaitVerifiedReplicas is awaitReplicas followed by a verification of the last replicas. Verifying reads whole blobs,
// so it isn't part of each round of the wait.
func (m *membership) awaitVerifiedReplicas(ctx context.Context, d departure, check replicaCheck) error {
	verifying := check
	verifying.verify = true

	for round := 0; ; round++ {
		if err := m.awaitReplicas(ctx, d, check); err != nil {
			return err
		}

		if d.Force && round > 0 {
			return nil
		}

		m.waits.set(d.Nodes[0], "other nodes to verify the blobs of which they will have the last replica")
		result, err := m.reassess(ctx, d, verifying)
		if err != nil || result.stranded.Blobs == 0 {
			return err
		}

		if result.stranded.Unverified == 0 { // the rest are new uploads, which nodes verify as they receive them
			return m.awaitReplicas(ctx, d, check)
		}

		if err := wait.Sleep(ctx, retryInterval); err != nil {
			return err
		}
	}
}

// awaitReplicas waits until the other nodes have enough replicas of a reserved node's blobs. A forced departure waits
// only as long as other nodes are fetching blobs.
func (m *membership) awaitReplicas(ctx context.Context, d departure, check replicaCheck) error {
	id := d.Nodes[0]
	m.waits.set(id, "other nodes to list their replicas of its blobs")

	for lastFetch := time.Now(); ; {
		began := time.Now()
		result, err := m.reassess(ctx, d, check)
		if err != nil || result.stranded.Blobs == 0 {
			return err
		}

		if slices.ContainsFunc(result.status.Nodes, NodeStatus.isFetching) {
			lastFetch = time.Now()
		}

		stalled := began.Sub(lastFetch) > stallTime
		if stalled && !d.Force && !result.status.now.health[id].Serves { // nobody can copy from a node that is down
			return result.pulls()
		}

		if stalled && d.Force {
			m.cfg.Logger.Warn("going on by force although blobs have too few replicas on other nodes",
				"peer", id, "blobs", result.stranded.Blobs, "examples", result.stranded.Examples)
			return nil
		}

		copying := fmt.Sprintf("other nodes to copy %s (%s)",
			english.Plural(result.stranded.Blobs, "blob", ""), units.FormatSize(result.stranded.Bytes))
		waitingFor := strings.Join(append([]string{copying}, result.status.obstacles(d)...), "; ")
		if m.waits.set(id, waitingFor) {
			m.cfg.Logger.Info("a node can't stop yet", "peer", id, "waiting_for", waitingFor)
		}

		if err := wait.Sleep(ctx, max(retryInterval, time.Since(began))); err != nil {
			return err
		}
	}
}

// isFetching reports whether a node is catching up on blobs. For version 0.1.0, which doesn't say, it is a guess.
func (n NodeStatus) isFetching() bool {
	if n.IsLegacy() {
		return n.BlobsMissing > 0 && n.obstacle() == ""
	}

	return n.Fetching
}

// reassess is assess for a departure that has its reservation. It fails if the reservation is gone, or if pushes would
// no longer work, for example because another node has died since.
func (m *membership) reassess(ctx context.Context, d departure, check replicaCheck) (assessment, error) {
	var result assessment
	err := m.retry(ctx, func() (err error) { // an election must not end a long wait
		result, err = m.assess(ctx, d, check)
		return err
	}, ErrNodeUnknown, ErrNotMember)
	if err != nil {
		return result, err
	}

	if record := m.recordOf(d.Nodes[0]); record.ID != "" && !record.Draining {
		return result, ErrUndrained
	}

	if d.Force {
		return result, nil
	}

	return result, result.pushes
}
