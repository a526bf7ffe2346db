package cluster

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"pier/internal/model"
	"pier/test/kit/bubble"
)

func TestLeaseCountsSuspendedTime(t *testing.T) {
	for name, c := range map[string]struct{ monotonic, wall time.Duration }{
		"the machine was suspended": {time.Second, time.Hour},
		"the clock was set back":    {time.Hour, -time.Hour},
	} {
		if got := elapsed(c.monotonic, c.wall); got != time.Hour {
			t.Errorf("if %s, the age of a lease is %s, want an hour", name, got)
		}
	}
}

func TestIdleNodesRenewTheirLeasesWithoutWriting(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(3)
		leader := waitLeader(t, nodes)
		time.Sleep(model.LeaseTime)
		before := leader.cluster.raft.LastIndex()

		for range 4 * model.LeaseTime / time.Second {
			time.Sleep(time.Second)

			for _, m := range nodes {
				if !m.cluster.lease.isYoungerThan(model.LeaseTime - ElectionTimeout) {
					t.Fatalf("the lease of the idle node %s wouldn't outlast an election", m.name)
				}
			}
		}

		if after := leader.cluster.raft.LastIndex(); after != before {
			t.Errorf("the log of an idle cluster grew from %d to %d entries, want no change", before, after)
		}
	})
}

// fillDisks keeps the nodes from applying entries, until the returned function is called.
func fillDisks(nodes ...*testNode) (free func()) {
	room := make(chan struct{})
	for _, m := range nodes {
		m.state.room.Store(&room)
	}

	return func() {
		for _, m := range nodes {
			m.state.room.Store(nil)
		}
		close(room)
	}
}

// The leader acknowledges a change that only it can apply, and is then cut off. The followers have it in their logs.
func TestStandstillProvesOnlyWhatNoWaitingCommandAffects(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		leader := waitLeader(t, nodes)
		followers := nodesExcept(nodes, leader)

		leader.mustPut("settled", "1")
		followers[0].mustGet("settled", "1")
		followers[1].mustGet("settled", "1")

		defer fillDisks(followers...)()
		leader.mustPut("moved", "2")

		// Followers that can't apply a revocation renew each other's leases, so the wait for it must not end as a success.
		unconfirmed, err := leader.cluster.AwaitRevocations(t.Context())
		if !errors.Is(err, ErrUnconfirmed) || len(unconfirmed) != 2 {
			t.Errorf("AwaitRevocations = %+v, %v, want both followers and ErrUnconfirmed", unconfirmed, err)
		}

		h.cut([]*testNode{leader}, followers)
		time.Sleep(2 * model.LeaseTime)

		for key, isCurrent := range map[string]bool{"settled": true, "moved": false} {
			affects := func(cmd []byte) bool { return bytes.Contains(cmd, []byte(key)) }
			if err := followers[0].cluster.ReadAtStandstill(t.Context(), ErrNoQuorum, affects); (err == nil) != isCurrent {
				t.Errorf("reading %q at a standstill = %v, want success: %t", key, err, isCurrent)
			}
		}
		if leader.cluster.HoldsLease() {
			t.Error("a leader that is cut off still has its lease")
		}
	})
}

func TestNodeWithALeaderDoesNotVouchForAnother(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(3)
		follower := nodesExcept(nodes, waitLeader(t, nodes))[0]

		cause := context.DeadlineExceeded
		if err := follower.cluster.ReadAtStandstill(t.Context(), cause, nil); !errors.Is(err, cause) {
			t.Errorf("ReadAtStandstill in a working cluster = %v, want the cause", err)
		}
	})
}

// Random voters help a silent node to renew its lease at random times, and restart or take the lead at others.
// Whichever majority then confirms a change, the wait must last until that lease has ended.
func TestWaitOutlastsEveryLease(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const silent = "silent"
		voters := []model.NodeID{"a", "b", "c", "d", silent}
		random := rand.New(rand.NewPCG(1, 2))
		ago := func() time.Duration { return time.Duration(random.Int64N(int64(3 * model.LeaseTime))) }
		skipped := 0

		for range 2000 {
			holders := make(map[model.NodeID]holder)
			for _, id := range voters {
				holders[id] = holder{id: id, isMember: true}
			}
			count := newLeaseCount(holders, voters, func(id model.NodeID) bool { return id == silent })

			// Any two majorities share a voter, so one of those that confirm has taken part in the renewal.
			renewed := ago()
			confirming := random.Perm(4)[:3+random.IntN(2)]
			helper := random.IntN(len(confirming))

			for i, voter := range confirming {
				history := renewalHistory{Leads: voter == 0, Span: ago()}
				if i == helper && renewed <= history.Span {
					history.Ages = map[model.NodeID]time.Duration{silent: renewed}
				}
				count.add(confirmation{voters[voter], history})
			}

			wait := time.Until(count.end())
			if wait < model.LeaseTime-renewed || wait > model.LeaseTime {
				t.Fatalf("the wait is %s for a lease that began %s ago, want it to end with that lease or within %s",
					wait, renewed, model.LeaseTime)
			}
			if wait == 0 {
				skipped++
			}
		}

		if skipped == 0 {
			t.Error("no change could skip a node that had long been silent")
		}
	})
}
