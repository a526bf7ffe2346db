package promises

import (
	"fmt"
	"sync"
	"testing"

	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// moveTags appends about count entries to the Raft log, and barely enlarges the state.
func moveTags(c *harness.Cluster, img harness.Image, count int) {
	const clients = 20
	leader := c.Leader()

	var pushes sync.WaitGroup
	for i := range clients {
		retagged := img
		retagged.Tag = fmt.Sprint("moved-", i)

		pushes.Go(func() {
			for range count / clients {
				if err := leader.PushManifests(retagged); err != nil {
					c.T.Errorf("pushing the tag %s failed: %v", retagged.Tag, err)
				}
			}
		})
	}
	pushes.Wait()
}

// Repairing a node's state must transfer about one snapshot, however many Raft log entries the node has missed. The
// nodes keep a log of the default length, because a short one would hide how often the leader sends it.
func TestRepairCostsAboutOneSnapshot(t *testing.T) {
	tier.Full(t)

	for _, missed := range []int{20, 2000} {
		bubble.Run(t, fmt.Sprint(missed, " missed entries"), func(t *testing.T) {
			c, pushed := startPopulated(t, 3)
			moveTags(c, pushed[0], 200)

			leader, x := c.Leader(), c.Follower()
			x.Stop()
			damagePolicy(c, x)

			applied := leader.State().AppliedIndex()
			moveTags(c, pushed[0], missed)
			if got := int(leader.State().AppliedIndex() - applied); got < missed {
				t.Fatalf("the log has grown by %d entries, want %d", got, missed)
			}

			before := c.Net.Received(x.Name)
			x.Start()
			c.WaitReady()
			c.Whole(pushed...)

			const handshakes = 128 << 10
			received := c.Net.Received(x.Name) - before
			if limit := leader.State().Size() + handshakes; received > limit {
				t.Errorf("the repaired node has received %d bytes, want at most %d", received, limit)
			}
		})
	}
}
