package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/opencontainers/go-digest"

	"pier/cluster/health"
	"pier/cluster/transport"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

func TestRemovingLeaderUnderLoadFailsNoWrite(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(4)
		ldr := waitLeader(t, nodes)
		rest := nodesExcept(nodes, ldr)
		stop := startWriteLoad(t, 5*time.Millisecond, rest...)

		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		defer cancel()
		gone := ldr.cluster.ID()
		if err := rest[0].cluster.Remove(ctx, gone, false); err != nil {
			t.Fatal(err)
		}
		stop()

		eventually(t, func() error {
			for _, m := range rest {
				s := status(t, m)
				if len(s.Nodes) != 3 || !s.Healthy {
					return fmt.Errorf("status on %s = %+v, want 3 healthy nodes", m.name, s)
				}
			}
			return nil
		})

		// Reads and writes on the removed node must fail, the writes with ErrNotMember.
		eventually(t, func() error {
			if err := ldr.cluster.reader.readIndex(ctx); err == nil {
				return errors.New("a removed node reads as if it were a member")
			}

			short, stop := context.WithTimeout(ctx, 500*time.Millisecond)
			defer stop()
			if _, err := propose(short, ldr.cluster, command{Op: "put", Key: "a"}); !errors.Is(err, ErrNotMember) {
				return fmt.Errorf("write on a removed node = %v, want ErrNotMember", err)
			}
			return nil
		})

		if err := ldr.cluster.MembershipError(); !errors.Is(err, ErrNotMember) {
			t.Fatalf("MembershipError of a removed node = %v, want ErrNotMember", err)
		}
		if ldr.cluster.Voting() {
			t.Fatal("Voting on the removed node = true, want false")
		}

		ldr.stop()
		if err := ldr.open(); !errors.Is(err, ErrLeft) {
			t.Fatalf("restart of a removed node = %v, want ErrLeft", err)
		}

		// Wait until all remaining nodes refuse the removed node. They check for removals only periodically.
		eventually(t, func() error {
			for _, m := range rest {
				if err := m.cluster.admit(transport.ProtoRaft, gone); !errors.Is(err, ErrNotMember) {
					return fmt.Errorf("admitting the removed node on %s = %v, want ErrNotMember", m.name, err)
				}
			}
			return nil
		})
	})
}

func TestUnsafeRemovalsAreRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		ctx, cancel := context.WithTimeout(t.Context(), 3*testTimeout)
		defer cancel()

		if err := nodes[0].cluster.Remove(ctx, "unknown", false); !errors.Is(err, ErrNodeUnknown) {
			t.Fatalf("removing an unknown node = %v, want ErrNodeUnknown", err)
		}

		victim := nodesExcept(nodes, waitLeader(t, nodes))[0]
		id := victim.cluster.ID()
		h.replicas.mu.Lock()
		h.replicas.only[id] = []digest.Digest{"sha256:1", "sha256:2"}
		h.replicas.mu.Unlock()
		err := nodes[0].cluster.Remove(ctx, id, false)
		if !errors.Is(err, health.ErrLastReplica) || !strings.Contains(err.Error(), "2, such as [sha256:1 sha256:2]") {
			t.Fatalf("removing a node with the last replicas = %v, want ErrLastReplica that names both blobs", err)
		}

		h.replicas.mu.Lock()
		clear(h.replicas.only)
		h.replicas.mu.Unlock()

		dead := nodesExcept(nodes, waitLeader(t, nodes), victim)[0]
		dead.kill()
		rest := nodesExcept(nodes, dead)
		eventually(t, func() error {
			if err := rest[0].cluster.Remove(ctx, id, false); !errors.Is(err, health.ErrWouldLoseQuorum) {
				return fmt.Errorf("removing one of the two live voters = %v, want ErrWouldLoseQuorum", err)
			}
			return nil
		})

		h.replicas.mu.Lock()
		h.replicas.only[id] = []digest.Digest{"sha256:1"}
		h.replicas.mu.Unlock()
		if err := victim.cluster.Leave(ctx, false, func() {}); !errors.Is(err, health.ErrWouldLoseQuorum) {
			t.Fatalf("Leave on one of the two live voters = %v, want ErrWouldLoseQuorum", err)
		}

		h.replicas.mu.Lock()
		clear(h.replicas.only)
		h.replicas.mu.Unlock()

		// The dead node can be removed.
		for _, m := range status(t, rest[0]).Nodes {
			if m.Name == dead.name {
				if err := rest[0].cluster.Remove(ctx, m.ID, false); err != nil {
					t.Fatal(err)
				}
			}
		}

		rest[1].mustPut("a", "1")
		if s := status(t, rest[1]); len(s.Nodes) != 2 {
			t.Fatalf("status = %+v, want 2 nodes", s)
		}
	})
}

// A removed node that hasn't heard of its removal must get ErrNotMember from its next read.
func TestRemovedNodeLearnsOfItByReading(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		gone := nodesExcept(nodes, waitLeader(t, nodes))[0]
		ctx, cancel := context.WithTimeout(t.Context(), 2*testTimeout)
		defer cancel()
		if err := nodesExcept(nodes, gone)[0].cluster.Remove(ctx, gone.cluster.ID(), false); err != nil {
			t.Fatal(err)
		}
		if err := gone.cluster.reader.readIndex(ctx); !errors.Is(err, ErrNotMember) {
			t.Fatalf("read on a removed node = %v, want ErrNotMember", err)
		}
	})
}

// Two removals that are each safe can together cost the quorum, so only one may succeed. The record of a removed node
// is deleted even if its removal was interrupted.
func TestConcurrentRemovalsKeepAMajority(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(4)
		ldr := waitLeader(t, nodes)
		rest := nodesExcept(nodes, ldr)
		rest[2].kill()
		ctx, cancel := context.WithTimeout(t.Context(), 2*testTimeout)
		defer cancel()

		var both sync.WaitGroup
		errs := make([]error, 2)
		ids := []model.NodeID{rest[0].cluster.ID(), rest[1].cluster.ID()}
		// The two live followers try to remove each other at the same time.
		for i := range 2 {
			both.Go(func() { errs[i] = rest[i].cluster.Remove(ctx, ids[1-i], false) })
		}
		both.Wait()

		eventually(t, func() error {
			if s := status(t, ldr); len(s.Nodes) != 3 || !s.Quorum {
				return fmt.Errorf("status after two removals (errors: %v) = %+v, want 3 nodes with a quorum", errs, s)
			}
			return nil
		})

		records := &mapRecords{state: ldr.state, cluster: ldr.cluster}
		ghost := model.Node{ID: "ghost", Name: "ghost", Epoch: 1, Nonce: "x"}
		if err := records.Boot(ctx, ghost); err != nil {
			t.Fatal(err)
		}

		eventually(t, func() error {
			known, err := records.Nodes()
			if err != nil || slices.ContainsFunc(known, func(r model.Node) bool { return r.ID == ghost.ID }) {
				return fmt.Errorf("the record of a non-member hasn't been deleted (error: %v)", err)
			}
			return nil
		})
	})
}

func TestLeavingUnderLoadFailsNoWrite(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(4)
		goes := waitLeader(t, nodes)
		rest := nodesExcept(nodes, goes)
		stop := startWriteLoad(t, 5*time.Millisecond, rest...)
		ctx, cancel := context.WithTimeout(t.Context(), 2*testTimeout)
		defer cancel()

		h.replicas.late = 2
		if err := goes.cluster.Leave(ctx, false, func() {}); err != nil {
			t.Fatal(err)
		}
		stop()

		if h.replicas.mu.Lock(); !h.replicas.leaving {
			t.Error("the node left without calling SetLeaving(true), want that call so that pushes stop counting its replicas")
		}
		h.replicas.mu.Unlock()

		select {
		case err := <-goes.done:
			if !errors.Is(err, ErrLeft) {
				t.Fatalf("Run of the node that left = %v, want ErrLeft", err)
			}
			goes.done <- err
		case <-ctx.Done():
			t.Fatal("the node is still running after it has left, want it to stop with ErrLeft")
		}

		goes.stop()
		if err := goes.open(); !errors.Is(err, ErrLeft) {
			t.Fatalf("restart of the node that left = %v, want ErrLeft", err)
		}

		eventually(t, func() error {
			if s := status(t, rest[0]); len(s.Nodes) != 3 || !s.Healthy {
				return fmt.Errorf("status = %+v, want 3 healthy nodes", s)
			}
			return nil
		})

		for _, m := range rest {
			m.mustPut("by "+m.name, "x")
		}
	})
}

// Calling Leave after gossip was killed must not panic or hang. This happens when a node is killed during shutdown.
func TestLeavingGossipAfterKillDoesNotPanic(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		m := h.startNodes(1)[0]
		m.cluster.gossip.Kill()
		m.cluster.gossip.Leave()
	})
}

// A removed node can't join again, even if the leader doesn't remember the removal.
func TestRemovedNodeCantJoinAgain(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(4)
		ldr := waitLeader(t, nodes)
		gone := nodesExcept(nodes, ldr)[0]
		id := gone.cluster.ID()
		gone.kill()

		ctx, cancel := context.WithTimeout(t.Context(), 2*testTimeout)
		defer cancel()
		if err := ldr.cluster.Remove(ctx, id, false); err != nil {
			t.Fatal(err)
		}

		rest := nodesExcept(nodes, gone)
		// Erase the list of removed nodes from the identity file of each remaining member.
		for _, m := range rest {
			m.kill()
			edit, err := loadIdentity(m.dir)
			if err != nil {
				t.Fatal(err)
			}
			edit.Removed = nil
			if err := writeIdentity(m.dir, edit); err != nil {
				t.Fatal(err)
			}
		}
		startAll(rest...)

		gone.address = h.net.Address()
		gone.start()
		eventually(t, func() error {
			if !gone.cluster.identity.isRemoved() {
				return errors.New("the node doesn't know yet that it was removed")
			}
			return nil
		})

		if s := status(t, rest[0]); len(s.Nodes) != 3 {
			t.Fatalf("status after the removed node restarted = %+v, want 3 nodes without the removed one", s)
		}
	})
}

// A node that was down while another member was removed must learn of the removal when it restarts.
func TestRestartedNodeLearnsOfRemovalThatItMissed(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(4)
		ldr := waitLeader(t, nodes)
		gone, away := nodesExcept(nodes, ldr)[0], nodesExcept(nodes, ldr)[1]
		id := gone.cluster.ID()
		eventually(t, func() error { // A node can only notice the removal of a member that it has seen.
			if !away.cluster.identity.get().Members[id] {
				return errors.New("a member doesn't know another one")
			}
			return nil
		})

		away.kill()
		ctx, cancel := context.WithTimeout(t.Context(), 2*testTimeout)
		defer cancel()
		if err := ldr.cluster.Remove(ctx, id, true); err != nil {
			t.Fatal(err)
		}

		away.start()
		eventually(t, func() error {
			if !away.cluster.identity.wasRemoved(id) {
				return errors.New("the returning node hasn't learned of the removal")
			}
			return nil
		})
	})
}

// A leader that has lost its quorum must not tell an unknown node that it was removed. The node may have joined under a
// newer leader, and would never start again after such a response.
func TestDeposedLeaderRemovesNoNode(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		old := waitLeader(t, nodes)
		h.cut([]*testNode{old}, nodesExcept(nodes, old))
		joined := memberInfo{ID: "joined-meanwhile", Address: h.net.Address(), Member: true}
		if err := old.cluster.addOrMoveMember(t.Context(), joined); err == nil || errors.Is(err, ErrNotMember) {
			t.Errorf("addOrMoveMember on a leader without a quorum = %v, want an error other than ErrNotMember", err)
		}
	})
}

// An isolated leader begins to remove a node, but can't commit the change. After a new leader is elected, the old
// leader must still treat that node as a member.
func TestUncommittedRemovalIsUndone(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)

		var old, kept *testNode
		eventually(t, func() error {
			h.net.Heal()
			old = waitLeader(t, nodes)
			kept = nodesExcept(nodes, old)[0]
			h.cut([]*testNode{old}, nodesExcept(nodes, old))
			if old.cluster.raft.RemoveServer(raft.ServerID(kept.cluster.ID()), 0, 0).Error() == nil {
				t.Fatal("RemoveServer succeeded on a leader without a majority, want an error")
			}
			if _, member := old.cluster.raft.Server(kept.cluster.ID()); member {
				return errors.New("the old leader has stepped down before it could remove a node")
			}
			return nil
		})

		if err := old.cluster.node.trackRemovals(); err != nil {
			t.Fatal(err)
		}
		if old.cluster.identity.wasRemoved(kept.cluster.ID()) {
			t.Error("a node counts as removed, although its removal isn't committed")
		}

		kept.mustPut("another", "leader")
		h.net.Heal()
		old.mustPut("still", "a member")
		kept.mustGet("still", "a member")
	})
}

// A node whose state was restored from an older copy must not treat the members that joined later as removed.
func TestOldStateRemovesNoNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		old := h.newNode(nil)
		startAll(old)
		state := old.state.clone()

		late := []*testNode{h.newNode(nil), h.newNode(nil)}
		for _, m := range late {
			if err := m.joinByInvite(old); err != nil {
				t.Fatal(err)
			}
			startAll(m)
		}

		eventually(t, func() error {
			if known := old.cluster.identity.get().Members; len(known) != 3 {
				return fmt.Errorf("the first node has stored the members %v, want 3", known)
			}
			return nil
		})

		for _, m := range h.nodes {
			m.stop()
		}
		old.state = state
		old.start()
		if err := old.cluster.trackRemovals(); err != nil {
			t.Fatal(err)
		}

		startAll(late...)
		old.waitReady()
		old.mustPut("a", "1")
		for _, m := range late {
			m.mustGet("a", "1")
		}
	})
}

// A restarted node must accept a leader that joined the cluster while the node was down.
func TestRestartedNodeAcceptsLeaderThatJoinedMeanwhile(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		away := nodesExcept(nodes, waitLeader(t, nodes))[0]
		away.kill()
		rest := nodesExcept(nodes, away)
		late := h.newNode(func(c *Config) { c.Join = []string{rest[0].address} })
		startAll(late)
		eventually(t, func() error { return rest[0].cluster.Transfer(t.Context(), late.cluster.ID()) })
		for range 200 { // Write until the previous leader stops trying to reach the absent node.
			late.mustPut("new", "leader")
		}
		startAll(away)
		away.mustGet("new", "leader")
	})
}

func TestRemovalOfDeadNodeMentionsNoLastReplica(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(3)
		ldr := waitLeader(t, nodes)
		dead := nodesExcept(nodes, ldr)[0]
		id := dead.cluster.ID()
		dead.stop()

		removed := make(chan error, 1)
		go func() { removed <- ldr.cluster.Remove(t.Context(), id, false) }()

		seen := make(map[string]bool)
		for len(removed) == 0 {
			seen[ldr.cluster.waits.all()[id]] = true
			time.Sleep(100 * time.Microsecond)
		}

		if err := <-removed; err != nil {
			t.Fatal(err)
		}
		if !seen[waitForReplicaCheck] || strings.Contains(fmt.Sprint(seen), "last replica") {
			t.Errorf("the removal waited for %v, want the replica check and no mention of a last replica", seen)
		}
	})
}
