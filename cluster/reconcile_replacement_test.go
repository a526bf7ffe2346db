package cluster

import (
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"pier/cluster/health"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// waitReplaced waits until the cluster consists of exactly these nodes, and can lose one of them.
func waitReplaced(t *testing.T, nodes []*testNode) {
	t.Helper()

	eventually(t, func() error {
		s := status(t, nodes[0])
		if len(s.Nodes) != len(nodes) || !s.Healthy || s.CanFail != 1 {
			return fmt.Errorf("status = %+v, want %d healthy nodes of which 1 can fail", s, len(nodes))
		}
		return nil
	})
}

// A wiped node must replace its former member entry even if an earlier join was interrupted after the leader had marked
// that entry as replaced.
func TestReplacedNodeIsRetiredAfterAnInterruptedJoin(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(3)
		leading := waitLeader(t, nodes)
		lost := nodesExcept(nodes, leading)[0]
		server, _ := leading.cluster.raft.Server(lost.cluster.ID())
		joining := lost.cluster.memberInfo()
		lost.kill()

		placeholder := raft.ServerAddress(health.ReplacedBy("never-added"))
		if err := leading.cluster.setAddress(t.Context(), server, placeholder, joining); err != nil {
			t.Fatal(err)
		}

		lost.wipe()
		startAll(lost)
		waitReplaced(t, nodes)
	})
}

func TestNodeWipedTwiceReplacesBothFormerMembers(t *testing.T) {
	tier.Full(t)

	for _, after := range []time.Duration{50 * time.Millisecond, time.Second, 12 * time.Second} {
		bubble.Run(t, after.String(), func(t *testing.T) {
			nodes := newTestCluster(t).startNodes(3)
			lost := nodesExcept(nodes, waitLeader(t, nodes))[0]

			for range 2 {
				lost.kill()
				lost.wipe()
				lost.start()
				time.Sleep(after)
			}

			waitReplaced(t, nodes)
		})
	}
}

// A wiped node must replace its former member entry even if its new disk is marked as outdated, as after a crash during
// the first snapshot. Such a node waits to hear from every voter, including the dead member that it replaces.
func TestReplacementCompletesDespiteOutdatedDisk(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(3)
		lost := nodesExcept(nodes, waitLeader(t, nodes))[0]

		lost.kill()
		lost.wipe()
		startAll(lost)
		lost.cluster.bootstrap.votes.setOutdated()

		waitReplaced(t, nodes)
	})
}
