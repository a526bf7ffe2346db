package cluster

import (
	"testing"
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
