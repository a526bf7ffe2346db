package cluster

import (
	"testing"
	"time"

	"pier/cluster/gossip"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

func TestStoppedNodeHasLeftAndKilledNodeIsDead(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(3)
		m := nodes[2]

		for _, step := range []struct {
			end  func()
			want string
		}{{m.stop, gossip.Left}, {m.kill, gossip.Dead}} {
			waitHealthy(t, nodes)
			step.end()
			time.Sleep(20 * time.Second)

			for _, asked := range nodes[:2] {
				if got := status(t, asked).Nodes[2].State; got != step.want {
					t.Errorf("%s reports the third node as %s, want %s", asked.name, got, step.want)
				}
			}

			startAll(m)
		}
	})
}

// A voter whose Raft log hangs must not count towards the cluster's fault tolerance, even though it responds to
// requests and lacks only one entry.
func TestVoterCountsOnlyWhileItAcceptsEntries(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(3)
		first := waitLeader(t, nodes)
		stuck, other := without(nodes, first)[0], without(nodes, first)[1]

		wantCanFail := func(want int) {
			t.Helper()

			status, err := first.cluster.Status(t.Context())
			if err != nil || status.CanFail != want || status.Healthy != (want > 0) {
				t.Errorf("%d nodes can fail, with the problems %q (%v); want %d", status.CanFail, status.Problems, err, want)
			}

			reasons, err := first.cluster.CheckStop(t.Context(), []model.NodeID{other.cluster.ID()})
			if approved := len(reasons) == 0; err != nil || approved != (want > 0) {
				t.Errorf("CheckStop = %q, %v; want approval only if a node can fail", reasons, err)
			}
		}

		release := stuck.hangLog()
		defer release()
		first.mustPut("a", "1")
		wantCanFail(0)

		release()
		time.Sleep(time.Minute)
		wantCanFail(1)
	})
}
