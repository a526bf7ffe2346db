package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"testing"
	"time"

	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// Leadership transfers must succeed while clients keep writing through all nodes.
func TestLeadershipTransferSucceedsUnderLoad(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		stop := startWriteLoad(t, 0, nodes...)

		failed := 0
		for i := range 30 {
			ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
			if err := waitLeader(t, nodes).cluster.Transfer(ctx, ""); err != nil {
				t.Logf("transfer %d: %v", i, err)
				failed++
			}
			cancel()
		}

		stop()
		if failed > 0 {
			t.Errorf("%d of 30 leadership transfers under load failed, want none to fail", failed)
		}
	})
}

// Transferring leadership to a node that is down fails, and the current leader keeps accepting writes.
func TestLeadershipTransferToDeadNodeFails(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		first := waitLeader(t, nodes)
		dead := nodesExcept(nodes, first)[0]
		id := dead.cluster.ID()
		dead.kill()
		first.mustPut("a", "1")
		if err := first.cluster.Transfer(t.Context(), id); !errors.Is(err, ErrCantLead) {
			t.Errorf("transfer to a dead node = %v, want ErrCantLead", err)
		}
		first.mustPut("a", "2")
	})
}

// When the leader's process exits, the followers start an election without waiting for the heartbeat timeout.
func TestKilledLeaderIsReplacedWithoutATimeout(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		h.raftTimeout = 2 * time.Second // This limits how long the followers probe the exiting leader.
		nodes := h.startNodes(3)
		first := waitLeader(t, nodes)
		left := nodesExcept(nodes, first)
		for _, m := range left {
			cfg := m.cluster.raft.ReloadableConfig()
			cfg.HeartbeatTimeout, cfg.ElectionTimeout = time.Hour, time.Hour
			if err := m.cluster.raft.ReloadConfig(cfg); err != nil {
				t.Fatal(err)
			}
		}
		first.kill()
		left[0].mustPut("a", "1")
	})
}

// If the leader's disk is full, a node with disk space becomes the leader.
func TestLeaderWithAFullDiskHandsOver(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		first := waitLeader(t, nodes)
		room := make(chan struct{})
		first.state.room.Store(&room)
		defer close(room)
		// Propose more writes than fit in Raft's queue of entries that wait to be applied.
		for range 500 {
			go func() { _ = first.put("a", "0") }()
		}
		eventually(t, func() error { return nodesExcept(nodes, first)[0].put("a", "1") })
		// A read on the node with the full disk must fail: the cluster has a quorum, but the node's state is stale.
		if err := first.cluster.reader.readIndex(t.Context()); !errors.Is(err, ErrBehind) {
			t.Errorf("read on the node with the full disk = %v, want ErrBehind", err)
		}
	})
}

// A follower that can't apply entries for lack of disk space must keep voting and appending to its Raft log, however
// large the backlog gets.
func TestFollowerWithAFullDiskKeepsVoting(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		first := waitLeader(t, nodes)
		rest := nodesExcept(nodes, first)

		room := make(chan struct{})
		rest[0].state.room.Store(&room)
		for i := range 500 {
			first.mustPut("a", fmt.Sprint(i))
		}

		first.kill()
		rest[1].mustPut("a", "last")

		close(room)
		rest[0].state.room.Store(nil)
		eventually(t, func() error {
			if v := rest[0].state.value("a"); v != "last" {
				return fmt.Errorf("the follower has the value %q, want last", v)
			}
			return nil
		})
	})
}

// A write that was forwarded to a frozen leader is sent to the new leader after the election, even though its
// connection reports no error.
func TestWriteToAFrozenLeaderMovesToItsSuccessor(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		first := waitLeader(t, nodes)
		from := nodesExcept(nodes, first)[0]
		peers := from.cluster.peers
		peers.control.create = func() *http.Transport {
			transport := newHTTPTransport(peers.dial)
			transport.HTTP2.SendPingTimeout = time.Hour
			return transport
		}
		peers.control.rotate()
		from.mustPut("a", "1")
		h.net.Freeze(first.name)
		from.mustPut("a", "2")
		h.net.Thaw(first.name)
	})
}

// A leader doubles its Raft timeouts to send fewer heartbeats, and restores them when it steps down.
func TestRaftTimeoutsAreDoubledOnlyWhileLeading(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startWithoutTimeouts(3)

		wait := func(m *testNode, want time.Duration) {
			t.Helper()

			eventually(t, func() error {
				if cfg := m.cluster.raft.ReloadableConfig(); cfg.HeartbeatTimeout != want || cfg.ElectionTimeout != want {
					return fmt.Errorf("%s has %+v, want %s", m.name, cfg, want)
				}
				return nil
			})
		}

		old := waitLeader(t, nodes)
		wait(old, 2*h.raftTimeout)

		next := nodesExcept(nodes, old)[0]
		if err := old.cluster.Transfer(t.Context(), next.cluster.ID()); err != nil {
			t.Fatal(err)
		}
		wait(next, 2*h.raftTimeout)
		wait(old, h.raftTimeout)
	})
}

// blockedTransfer is a cluster of three after a transfer of leadership has timed out. The target answers calls, but
// can't write its log, so Raft's replication to it was blocked during all tries.
type blockedTransfer struct {
	leader, target, third *testNode
	releaseLog            func()
}

func newBlockedTransfer(t *testing.T) (b blockedTransfer) {
	t.Helper()

	nodes := newTestCluster(t).startNodes(3)
	// Retry until a leadership transfer times out, because an election may abort an attempt early.
	eventually(t, func() error {
		b.leader = waitLeader(t, nodes)
		rest := nodesExcept(nodes, b.leader)
		b.target, b.third = rest[0], rest[1]
		c, id := b.leader.cluster, b.target.cluster.ID()
		term := c.raft.CurrentTerm()

		b.releaseLog = b.target.hangLog()
		t.Cleanup(b.releaseLog)
		b.leader.mustPut("a", "1")
		// Close the connections to the target. Raft then stops pipelining, and retries a single append until it succeeds.
		c.port.Drop(id)

		err := c.Transfer(t.Context(), id)
		if errors.As(err, new(*model.UnavailableError)) && c.raft.CurrentTerm() == term {
			return nil
		}

		b.releaseLog()
		return fmt.Errorf("the transfer didn't time out: %v", err)
	})
	return b
}

// The leader must accept writes again after a leadership transfer to a node with a hung log has timed out.
func TestLeaderAcceptsWritesAfterTransferTimesOut(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := newBlockedTransfer(t)
		b.leader.mustPut("a", "2")
	})
}

// A leader that steps down after a blocked transfer accepts changes when it leads again.
func TestReelectedLeaderAcceptsWritesAfterTransferTimedOut(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := newBlockedTransfer(t)

		elect := func(m *testNode) {
			eventually(t, func() error {
				if m.cluster.raft.Leading() {
					return nil
				}
				if _, known := m.cluster.raft.Leader(); known {
					m.cluster.raft.Transport.ElectNow()
				}
				return fmt.Errorf("%s doesn't lead", m.name)
			})
		}

		elect(b.third)
		b.releaseLog()
		b.third.mustPut("a", "2")

		elect(b.leader)
		b.leader.mustPut("a", "3")
	})
}
