package cluster

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"pier/test/kit/bubble"
)

// A spare node takes over the vote of a node that is down. When that node returns, it is still a member.
func TestSpareNodeReplacesDeadVoter(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		h.cfg = func(c *Config) { c.MaxVoters = 3 }
		nodes := h.startNodes(4)
		ldr := waitLeader(t, nodes)

		voters := votersOf(ldr.cluster.raft.Servers())
		i := slices.IndexFunc(nodes, func(m *testNode) bool { return m != ldr && slices.Contains(voters, m.cluster.ID()) })
		down := nodes[i]
		id := down.cluster.ID()

		down.kill()
		eventually(t, func() error {
			if now := votersOf(ldr.cluster.raft.Servers()); len(now) != 3 || slices.Contains(now, id) {
				return fmt.Errorf("voters = %v, want 3 without the dead node", now)
			}
			return nil
		})

		down.start()
		down.waitReady()
		eventually(t, func() error {
			if s := status(t, down); len(s.Nodes) != 4 || !s.Healthy {
				return fmt.Errorf("status = %+v, want 4 healthy nodes", s)
			}
			return nil
		})
	})
}

// A leader can be deposed between observing a member and marking it.
func TestOnlyTheLeaderMarksAMemberAsAway(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(2)
		leader := waitLeader(t, nodes)
		follower := nodesExcept(nodes, leader)[0]

		err := follower.cluster.reconciler.markAway(t.Context(), leader.cluster.ID(), true)
		if !errors.Is(err, errNotLeader) {
			t.Errorf("marking a member on a follower = %v, want %v", err, errNotLeader)
		}
	})
}
