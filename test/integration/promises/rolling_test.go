package promises

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"

	"pier/api/client"
)

// The nodes are restarted one after the other, during pushes and pulls through all of them. After the usual retries of
// clients no request fails, and nothing is lost.
func TestRollingRestartFailsNoRequest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		first := harness.NewImage("team/app", "1", 50<<10)
		c.Must(c.Nodes[0].Push(first))
		c.Whole(first)

		pushes := startPushes(t, c.Nodes)
		stop := make(chan struct{})
		var pulls sync.WaitGroup
		for _, x := range c.Nodes {
			pulls.Go(func() {
				for {
					select {
					case <-stop:
						return
					case <-time.After(20 * time.Millisecond):
					}

					if err := x.PullPatiently(first); err != nil {
						t.Errorf("a pull during the rolling restart failed despite retries: %v", err)
						return
					}
				}
			})
		}

		for _, x := range c.Nodes {
			x.Stop()
			x.Start()
			c.WaitReady()
		}

		images := pushes.stop()
		close(stop)
		pulls.Wait()

		if len(images) < 3 {
			t.Errorf("%d pushes succeeded during the restarts, want at least 3", len(images))
		}
		c.Whole(append(images, first)...)
	})
}

// All nodes get new addresses, as after docker compose down and up. They find each other, and no image is lost.
func TestNodesFindEachOtherAtNewAddresses(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		img := harness.NewImage("team/app", "1", 50<<10)
		c.Must(c.Nodes[0].Push(img))
		c.Whole(img)

		one := c.Leader() // First, only the leader moves while the other nodes keep running.
		one.Stop()
		one.Move()
		one.Start()
		c.WaitReady()
		second := harness.NewImage("team/app", "2", 10)
		c.Must(one.PushPatiently(second))
		c.Whole(img, second)

		for _, x := range c.Nodes {
			x.Stop()
			x.Move()
		}
		for _, x := range c.Nodes {
			x.Start()
		}
		c.WaitReady()
		images := []harness.Image{img, second}
		for i, x := range c.Nodes {
			more := harness.NewImage("team/app", fmt.Sprintf("m%d", i), 10)
			c.Must(x.PushPatiently(more))
			images = append(images, more)
		}
		c.Whole(images...)
		c.Eventually("status knows the new addresses", func() bool {
			for _, x := range c.Nodes {
				s, err := client.GetStatus.Do(t.Context(), x.Control(), client.None{})
				if err != nil || !s.Healthy {
					return false
				}
				for _, n := range s.Nodes {
					if !atNewAddress(c, n.Cluster, n.API) {
						return false
					}
				}
			}
			return true
		})
	})
}

// atNewAddress reports whether some node currently has both addresses.
func atNewAddress(c *harness.Cluster, cluster, api string) bool {
	for _, x := range c.Nodes {
		if x.ClusterAddress() == cluster && x.Address() == api {
			return true
		}
	}
	return false
}

// After a restart, /readyz?for=restart fails until the node has caught up, which pauses a rollout. If there is no
// majority, the probe must pass after one minute anyway, so that pulls are routed to the node.
func TestRestartProbeWaitsOneMinuteForAMajority(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		x := c.Nodes[0]
		want := func(status int, path string) {
			t.Helper()
			_, _, err := x.Want(status, "GET", path, nil)
			c.Must(err)
		}
		want(200, "/readyz?for=restart")
		for _, each := range c.Nodes {
			each.Stop()
		}
		x.Start()
		time.Sleep(50 * time.Second)
		want(200, "/readyz")
		want(503, "/readyz?for=restart")
		time.Sleep(10 * time.Second)
		want(200, "/readyz?for=restart")

		x.Stop()
		for _, each := range c.Nodes {
			each.Start()
		}
		c.WaitReady()
		want(200, "/readyz?for=restart")
	})
}
