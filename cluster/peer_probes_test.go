package cluster

import (
	"testing"
	"time"

	"pier/internal/peerstats"
	"pier/test/kit/bubble"
)

// The leader judges a member by the followers' probes, so their results must not outlast a fault by voterDelay.
func TestIdleFollowerSoonNoticesThatAPeerIsBack(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(3)
		followers := others(nodes, leader(t, nodes))
		idle := followers[0].cluster
		peer := followers[1].cluster.ID()
		time.Sleep(2 * busyTime)

		// A regular probe can fall into one of the rounds by chance.
		for range 2 {
			idle.cfg.PeerStats.NoteSilence(peer)
			time.Sleep(2 * watchfulProbeInterval)

			if got := idle.Health(peer); got != peerstats.Usable {
				t.Errorf("health of a peer that responds again = %d, want %d", got, peerstats.Usable)
			}
		}
	})
}
