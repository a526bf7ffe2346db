package cluster

import (
	"testing"
	"testing/synctest"
	"time"

	"pier/internal/peerstats"
	"pier/test/kit/bubble"
)

// An idle follower must soon mark a peer as usable when the peer responds again. The leader chooses voters from the
// followers' probe results, so a stale result could cost a healthy peer its vote.
func TestIdleFollowerSoonNoticesThatAPeerIsBack(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(3)
		followers := nodesExcept(nodes, waitLeader(t, nodes))
		idle := followers[0].cluster
		peer := followers[1].cluster.ID()
		time.Sleep(2 * busyTime)

		// Check twice, because a routine probe could make one check pass by chance.
		for range 2 {
			idle.cfg.PeerStats.NoteSilence(peer)
			time.Sleep(2 * watchfulProbeInterval)

			if got := idle.Health(peer); got != peerstats.Usable {
				t.Errorf("health of a peer that responds again = %d, want %d", got, peerstats.Usable)
			}
		}
	})
}

// A node asks for no tunnel to a peer that the others can't reach either.
func TestHelpersMustRespondAndReachTheTarget(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(3)
		leader := waitLeader(t, nodes)
		followers := nodesExcept(nodes, leader)
		helper, target := followers[0].cluster, followers[1].cluster
		time.Sleep(time.Second)

		wantHelpers := func(situation string, want int) {
			if got := leader.cluster.prober.helpersFor(t.Context(), target.ID()); len(got) != want {
				t.Errorf("helpers %s = %v, want %d", situation, got, want)
			}
		}
		wantHelpers("in a healthy cluster", 1)

		synctest.Wait()
		leader.cluster.prober.reports.Delete(helper.ID())
		wantHelpers("while the helper doesn't respond", 0)

		followers[1].kill()
		time.Sleep(idleProbeInterval + 3*watchfulProbeInterval)
		wantHelpers("for a dead node", 0)
	})
}

func TestDetourPrefersTheNearestHelper(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		c.raftTimeout = 10 * time.Second // Fewer heartbeats make the four minutes cheaper.
		nodes := c.startNodes(4)
		waitLeader(t, nodes)
		self, target := nodes[0].cluster, nodes[1].cluster

		for _, far := range nodes[2:] {
			c.net.Heal()
			c.net.RoundTrip(far.name, nodes[1].name, 40*time.Millisecond)
			for range 120 {
				for _, x := range nodes {
					x.cluster.prober.probeAll(t.Context())
				}
				time.Sleep(time.Second)
			}

			if got := self.prober.helpersFor(t.Context(), target.ID()); len(got) != 2 || got[1] != far.cluster.ID() {
				t.Errorf("the helpers are %v, want %s, which is far from the target, to come last", got, far.cluster.ID())
			}
		}
	})
}
