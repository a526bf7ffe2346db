package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"pier/cluster/health"
	"pier/internal/late"
	"pier/internal/model"
	"pier/internal/units"
	"pier/internal/wait"
)

// stallTime is how long a drain or leave waits for some node to fetch blobs before it considers replication stalled.
// The value exceeds model.UploadGrace, because nodes don't report that they are fetching a new blob until that grace
// period is over.
const stallTime = model.UploadGrace + 2*time.Second

// Drain prepares a node for being stopped. The node gives up leadership, and Drain waits until other nodes have copied
// the blobs that are stored only on that node. A drained node still votes. Until Undrain is called, the node receives
// new blobs only if too few other nodes can take them. It also counts as stopped when the cluster checks whether
// another node can safely stop.
//
// Unless force is true, Drain returns health.ErrWouldLoseQuorum or health.ErrWouldStopPushes if the cluster can't do
// without the node, ErrCantLead if no other node can take over its leadership, and ErrDeparting if another command is
// already draining or removing it. Drain returns ErrNodeUnknown if the node isn't a member. A failed drain is rolled
// back, unless the node was already drained before the call.
func (m *membership) Drain(ctx context.Context, id model.NodeID, force bool) error {
	d := health.Departure{Nodes: []model.NodeID{id}, Drains: true, Force: force}

	return m.withReservation(ctx, d, func() error {
		if leader, ok := m.node.raft.Leader(); ok && leader == id {
			m.node.waits.set(id, "another node to take over the leadership")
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
	if _, ok := m.node.raft.Server(id); !ok {
		return fmt.Errorf("%w: %s", ErrNodeUnknown, id)
	}

	return m.node.records.Mark(ctx, id, m.node.recordOf(id).Away, false)
}

// withReservation reserves the departing node by marking it as drained, provided that the cluster can do without it,
// and then calls do. If do fails, the node is undrained, unless it was drained beforehand. The departure must name
// exactly one node.
//
// The leader grants one reservation at a time, so if two operators make conflicting requests, the second is rejected.
// Safety can't rely on that alone, because the leader may change. The do function must therefore assess the departure
// again, at which point it sees every earlier reservation.
func (m *membership) withReservation(ctx context.Context, d health.Departure, do func() error) error {
	id := d.Nodes[0]
	d.Coordinator = m.node.id

	isFirst := m.node.waits.begin(id, "the leader to check that the cluster can do without it")
	if !isFirst && !d.Force {
		return ErrDeparting
	}
	defer m.node.waits.clear(id)

	if err := m.reads.readIndex(ctx); err != nil {
		return err
	}
	wasDrained := m.node.recordOf(id).Draining

	err := m.node.retry(ctx, func() error {
		return atLeader(ctx, m.node, "reserve", d, m.reserveHere)
	}, health.ErrWouldLoseQuorum, health.ErrWouldStopPushes, ErrNodeUnknown, ErrDeparting)
	if health.IsUnsafe(err) || errors.Is(err, ErrNodeUnknown) || errors.Is(err, ErrDeparting) {
		return err
	}

	if err != nil {
		// The leader may have made the reservation even though the request failed.
		return m.cancelReservation(ctx, id, wasDrained, err)
	}

	if err := do(); err != nil {
		return m.cancelReservation(ctx, id, wasDrained, err)
	}

	return nil
}

// cancelReservation undrains a node after its departure has failed, unless the node was drained beforehand. It returns
// cause, with advice added if the node couldn't be undrained.
func (m *membership) cancelReservation(ctx context.Context, id model.NodeID, wasDrained bool, cause error) error {
	if wasDrained {
		return cause
	}

	if err := m.node.records.Mark(late.Finish(ctx), id, m.node.recordOf(id).Away, false); err != nil {
		return fmt.Errorf("%w; the node may still be drained; run `pier cluster undrain` to undo that", cause)
	}

	return cause
}

// reserveHere marks the departing node as drained, provided that pushes would still work without it.
func (m *membership) reserveHere(ctx context.Context, d health.Departure) error {
	return m.serialize(ctx, func() error {
		result, err := m.assess(ctx, d, replicaCheck{skip: true})
		if err != nil {
			return err
		}

		if result.pushes != nil && !d.Force {
			return result.pushes
		}

		// Two commands must not share a reservation, because a failure of either would cancel it for both.
		id := d.Nodes[0]
		runsAnother := func(n health.NodeStatus) bool { return n.ID != d.Coordinator && n.Waits[id] != "" }
		if slices.ContainsFunc(result.status.Nodes, runsAnother) && !d.Force {
			return ErrDeparting
		}

		return m.node.records.Mark(ctx, id, m.node.recordOf(id).Away, true)
	})
}

// awaitVerifiedReplicas is like awaitReplicas, but then has the remaining nodes verify each replica that will become
// the last one of its blob. Verification reads entire blobs, so it is too expensive to repeat on every poll.
func (m *membership) awaitVerifiedReplicas(ctx context.Context, d health.Departure, check replicaCheck) error {
	verifying := check
	verifying.verify = true

	for round := 0; ; round++ {
		if err := m.awaitReplicas(ctx, d, check); err != nil {
			return err
		}

		if d.Force && round > 0 {
			return nil
		}

		m.node.waits.set(d.Nodes[0], waitForReplicaCheck)
		result, err := m.reassess(ctx, d, verifying)
		if err != nil || result.stranded.Blobs == 0 {
			return err
		}

		if result.stranded.Unverified == 0 {
			// The blobs that still lack replicas are new uploads, which nodes verify as they receive them.
			return m.awaitReplicas(ctx, d, check)
		}

		if err := wait.Sleep(ctx, retryInterval); err != nil {
			return err
		}
	}
}

// awaitReplicas waits until the other nodes have enough replicas of the departing node's blobs. A forced departure
// waits only as long as other nodes are fetching blobs.
func (m *membership) awaitReplicas(ctx context.Context, d health.Departure, check replicaCheck) error {
	id := d.Nodes[0]
	m.node.waits.set(id, "other nodes to list their replicas of its blobs")

	lastFetch := time.Now()
	for {
		began := time.Now()
		result, err := m.reassess(ctx, d, check)
		if err != nil || result.stranded.Blobs == 0 {
			return err
		}

		if slices.ContainsFunc(result.status.Nodes, func(n health.NodeStatus) bool { return n.Fetching }) {
			lastFetch = time.Now()
		}

		stalled := began.Sub(lastFetch) > stallTime
		isDown := !result.status.Serves(id)
		if stalled && isDown && !d.Force {
			return result.pulls() // Waiting won't help, because blobs can't be copied from a node that is down.
		}

		if stalled && d.Force {
			m.node.cfg.Logger.Warn("continuing as forced, although some blobs have too few replicas on other nodes",
				"peer", id, "blobs", result.stranded.Blobs, "examples", result.stranded.Examples)
			return nil
		}

		copying := fmt.Sprintf("other nodes to copy %s (%s)",
			english.Plural(result.stranded.Blobs, "blob", ""), units.FormatSize(result.stranded.Bytes))
		waitingFor := strings.Join(append([]string{copying}, result.status.Obstacles(d)...), "; ")
		changed := m.node.waits.set(id, waitingFor)
		if changed {
			m.node.cfg.Logger.Info("a node can't stop yet", "peer", id, "waiting_for", waitingFor)
		}

		if err := wait.Sleep(ctx, max(retryInterval, time.Since(began))); err != nil {
			return err
		}
	}
}

// reassess repeats the assessment of a departure after withReservation has marked the node as drained. It returns
// ErrUndrained if the node has been undrained since. Unless the departure is forced, it also fails if pushes would no
// longer work, for example because another node has died in the meantime.
func (m *membership) reassess(ctx context.Context, d health.Departure, check replicaCheck) (assessment, error) {
	// The departure's own copies may be slow, which is a reason to wait for them, and not to give up.
	check.ignoreStalls = true

	// Retry, so that a leader election doesn't abort a long-running departure.
	var result assessment
	err := m.node.retry(ctx, func() (err error) {
		result, err = m.assess(ctx, d, check)
		return err
	}, ErrNodeUnknown, ErrNotMember)
	if err != nil {
		return result, err
	}

	// A client that is still waiting after a gap can have its reservation canceled when it leaves; see late.Finish.
	_ = m.node.confirm(ctx)

	if record := m.node.recordOf(d.Nodes[0]); record.ID != "" && !record.Draining {
		return result, ErrUndrained
	}

	if d.Force {
		return result, nil
	}

	return result, result.pushes
}
