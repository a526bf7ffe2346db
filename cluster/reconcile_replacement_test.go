package cluster

import (
	"fmt"
	"testing"
	"time"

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

// The leader has already marked the old member as replaced, but the new node restarts before it is added.
func TestReplacedNodeIsRetiredAfterAnInterruptedJoin(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(3)
		leading := leader(t, nodes)
		lost := others(nodes, leading)[0]
		server, _ := leading.cluster.raft.Server(lost.cluster.ID())
		joining := lost.cluster.memberInfo()
		lost.kill()

		if err := leading.cluster.setAddress(t.Context(), server, replacedBy("never-added"), joining); err != nil {
			t.Fatal(err)
		}

		lost.wipe()
		startAll(lost)
		waitReplaced(t, nodes)
	})
}

func TestReplacementLosesItsDiskToo(t *testing.T) {
	for _, after := range []time.Duration{50 * time.Millisecond, time.Second, 12 * time.Second} {
		bubble.Run(t, after.String(), func(t *testing.T) {
			if after != time.Second {
				tier.Full(t)
			}

			nodes := newTestCluster(t).startNodes(3)
			lost := others(nodes, leader(t, nodes))[0]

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

// A crash during its first snapshot leaves the new node with an outdated disk. It then waits for an answer from every
// voter, which includes the member that it replaces.
func TestReplacementWithAnOutdatedDisk(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(3)
		lost := others(nodes, leader(t, nodes))[0]

		lost.kill()
		lost.wipe()
		startAll(lost)
		lost.cluster.bootstrap.votes.setOutdated()

		waitReplaced(t, nodes)
	})
}
