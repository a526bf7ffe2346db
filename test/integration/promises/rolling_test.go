package promises

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"

	"pier/api/client"
	"pier/internal/wait"
)

// The nodes are restarted one after the other. No push or pull through the other nodes fails, even without retries, and
// nothing is lost.
func TestRollingRestartFailsNoRequest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, first := harness.StartWithImage(t, 3)
		images := []harness.Image{first}

		for _, restarted := range c.Nodes {
			ctx, stop := context.WithCancel(t.Context())
			pushed := make([][]harness.Image, 2)

			var clients sync.WaitGroup
			for i, x := range c.Others(restarted) {
				clients.Go(func() { pushed[i] = pushAndPullUntilDone(ctx, t, x, "team/without-"+restarted.Name) })
			}

			restarted.Stop()
			restarted.Start()
			c.WaitReady()

			stop()
			clients.Wait()
			images = slices.Concat(images, pushed[0], pushed[1])
		}

		c.Whole(images...)
	})
}

// pushAndPullUntilDone pushes and pulls new images through a node, at least once and without retries, until ctx ends.
// It returns the images.
func pushAndPullUntilDone(ctx context.Context, t *testing.T, x *harness.Node, repo string) []harness.Image {
	var images []harness.Image
	for {
		img := harness.NewImage(repo, fmt.Sprint(x.Name, "-", len(images)), 100)
		if err := errors.Join(x.Push(img), x.Pull(img)); err != nil {
			t.Errorf("a push and a pull through %s = %v, want success", x.Name, err)
			return images
		}
		images = append(images, img)

		if wait.Sleep(ctx, 50*time.Millisecond) != nil {
			return images
		}
	}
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
// majority, the probe passes only on the operator's word, so that pulls are routed to the node.
func TestRestartProbePassesWithoutAMajorityOnlyOnTheOperatorsWord(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		x := c.Nodes[0]
		want := func(status int, path string) {
			t.Helper()
			_, _, err := x.Want(status, "GET", path, nil)
			c.Must(err)
		}
		awaitRestartProbes(c, time.Minute, x)
		for _, each := range c.Nodes {
			each.Stop()
		}
		x.Start()
		time.Sleep(70 * time.Second)
		want(503, "/readyz")
		want(503, "/readyz?for=restart")

		serveStale(c, x)
		want(200, "/readyz")
		want(200, "/readyz?for=restart")

		x.Stop()
		for _, each := range c.Nodes {
			each.Start()
		}
		c.WaitReady()
		awaitRestartProbes(c, time.Minute, x)
	})
}
