package promises

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// Each layer has a single replica. After a drain, the leader can be stopped without breaking any push or pull, and it
// still has its layers when it returns.
func TestDrainedNodeCanStopWithoutBreakingPulls(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartConfigured(t, 3, func(_ *harness.Node, cfg *config.Config) { cfg.Replicas = 1 })
		var images []harness.Image
		for i := range 12 {
			images = append(images, harness.NewImage("team/app", fmt.Sprint(i), 1000))
			c.Must(c.Nodes[i%3].Push(images[i]))
		}

		x, other := c.Leader(), c.Follower()
		drain := func(end bool) {
			_, err := client.DrainNode.Do(t.Context(), other.Control(), client.DrainRequest{Node: x.Name, End: end})
			c.Must(err)
		}

		drain(false)
		if x == c.Leader() {
			t.Error("the node is still the leader although it was drained, want another leader")
		}

		had := len(x.Files())
		x.Stop()
		wantPushesAndPullsWithout(c, x, images...)

		x.Start()
		c.WaitReady()
		if got := len(x.Files()); got < had || had == 0 {
			t.Errorf("the drained node has %d of its %d layers after a restart, want all of them, and at least one", got, had)
		}

		drain(true)
		for _, img := range images {
			c.Must(x.PullPatiently(img))
		}
	})
}

// One of three nodes can't leave while another one is drained, since the drained node may be stopped at any time.
func TestLeaveIsRefusedWhileAnotherNodeIsDrained(t *testing.T) {
	tier.Full(t)

	t.Parallel()
	for _, replicas := range []int{0, 2} {
		bubble.Run(t, fmt.Sprint(replicas), func(t *testing.T) {
			c := harness.StartConfigured(t, 3, func(_ *harness.Node, cfg *config.Config) {
				cfg.Replicas = replicas
			})
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			var images []harness.Image
			for i := range 12 {
				images = append(images, harness.NewImage("team/app", fmt.Sprint(i), 1000))
				c.Must(c.Nodes[i%3].Push(images[i]))
			}
			leaver, drained := c.Nodes[0], c.Nodes[1]
			drain := func(end bool) {
				_, err := client.DrainNode.Do(ctx, leaver.Control(), client.DrainRequest{Node: drained.Name, End: end})
				c.Must(err)
			}
			drain(false)
			err := client.LeaveCluster.Run(ctx, leaver.Control(), client.LeaveRequest{})
			if err == nil || !strings.Contains(err.Error(), "pier cluster undrain") {
				t.Fatalf("leaving while another node is drained = %v, want the advice to undrain it", err)
			}

			drain(true)
			c.Must(client.LeaveCluster.Run(ctx, leaver.Control(), client.LeaveRequest{}))
			leaver.Kill()
			c.Whole(images...)
		})
	}
}

// wantPushesAndPullsWithout checks that every other node serves the images and accepts a push, without any retry.
func wantPushesAndPullsWithout(c *harness.Cluster, stopped *harness.Node, images ...harness.Image) {
	c.T.Helper()

	for _, x := range c.Others(stopped) {
		for _, img := range images {
			c.Must(x.Pull(img))
		}
		c.Must(x.Push(harness.NewImage("team/without-"+stopped.Name, x.Name, 1000)))
	}
}
