package images_test

import (
	"testing"
	"time"

	"pier/api/client"
	"pier/images"
	"pier/images/propose"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// These tests shorten the cluster hour, the unit in which retention counts time, because simulating full hours of idle
// Raft nodes costs CPU time.
const (
	shortMinute = 2 * time.Second
	shortHour   = 60 * shortMinute
)

// Under keepUsed, a tag that is pushed in the cluster hour 0 and never pulled is deleted when expiryHour starts.
var keepUsed = client.Policy{Pattern: "**", KeepUsed: "1h"}

const expiryHour = 2

// startWithPolicy starts a cluster with short hours, sets a policy, and pushes an image.
func startWithPolicy(t *testing.T, nodes int, policy client.Policy) (*harness.Cluster, harness.Image) {
	c := harness.StartWith(t, nodes, harness.Options{Hour: shortHour})
	c.Must(client.SetPolicy.Run(t.Context(), c.Leader().Control(), policy))

	img := harness.NewImage("app", "latest", 100)
	c.Must(c.Leader().Push(img))
	return c, img
}

func clusterHour(c *harness.Cluster) uint32 {
	hour, err := c.Leader().State().Hour()
	c.Must(err)
	return hour
}

func waitForHour(c *harness.Cluster, hour uint32) {
	c.Within(10*shortHour, "the cluster hour starts", func() bool { return clusterHour(c) >= hour })
}

// waitUntilShortlyBefore waits until the given cluster hour is about to start: the leader's next periodic tick will
// start it.
func waitUntilShortlyBefore(c *harness.Cluster, hour uint32) {
	waitForHour(c, hour-1)
	time.Sleep(shortHour - shortMinute*3/4)
}

// waitForCleanup waits until a cluster hour has started and its cleanup has had time to run.
func waitForCleanup(c *harness.Cluster, hour uint32) {
	waitForHour(c, hour)
	time.Sleep(4 * shortMinute)
}

// wantTag checks whether an image still has its tag, without pulling the image.
func wantTag(c *harness.Cluster, img harness.Image, want bool) {
	c.T.Helper()

	_, err := c.Leader().State().ResolveTag(oci.Repo(img.Repo), oci.Tag(img.Tag))
	if exists := err == nil; exists != want {
		c.T.Errorf("in hour %d, %s:%s exists: got %t, want %t", clusterHour(c), img.Repo, img.Tag, exists, want)
	}
}

func TestClusterHourHasSixtyMinutes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, _ := startWithPolicy(t, 1, keepUsed)
		waitForHour(c, 1)

		time.Sleep(3*shortHour - shortMinute/2)
		before := clusterHour(c)
		time.Sleep(shortMinute)

		if after := clusterHour(c); before != 3 || after != 4 {
			t.Errorf("the cluster hour went from %d to %d, want from 3 to 4", before, after)
		}
	})
}

func TestKeepUsedKeepsATagThatWasJustPushed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, img := startWithPolicy(t, 1, keepUsed)

		waitUntilShortlyBefore(c, 2)
		c.Must(c.Leader().Push(img))

		waitForCleanup(c, 2)
		wantTag(c, img, true)

		waitForCleanup(c, 3)
		wantTag(c, img, false)
	})
}

func TestKeepUsedKeepsATagThatWasJustPulled(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, img := startWithPolicy(t, 1, keepUsed)

		waitUntilShortlyBefore(c, expiryHour)
		c.Must(c.Leader().Pull(img))

		waitForCleanup(c, expiryHour)
		wantTag(c, img, true)
	})
}

// deploymentPermissions are those of a client that may pull but not push. A pull by such a client doesn't renew the
// image's garbage collection lease immediately.
type deploymentPermissions struct{ propose.Permissions }

func (deploymentPermissions) MayPush(oci.Repo) bool { return false }

func TestSweepKeepsAnUntaggedImageThatWasJustPulled(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, old := startWithPolicy(t, 1, client.Policy{Pattern: "**", Undo: "5h", KeepUntagged: "1h"})
		node := c.Leader()
		unused := harness.NewImage("app", "latest", 200)
		c.Must(node.Push(unused))
		c.Must(node.Push(harness.NewImage("app", "latest", 300)))

		deployment := propose.Internal("a deployment")
		deployment.Permissions = deploymentPermissions{deployment.Permissions}
		pull := func(img harness.Image) error {
			_, err := node.Images().Manifests.Resolve(t.Context(), deployment, images.Reference{Repo: "app", Digest: img.Digest})
			return err
		}

		waitUntilShortlyBefore(c, 6)
		c.Must(pull(old))

		waitForCleanup(c, 6)
		c.Must(pull(old))
		if err := pull(unused); !images.IsUnknown(err) {
			t.Errorf("pulling the unused image: got %v, want it to be unknown", err)
		}
	})
}

func TestCleanupGathersThePullsOfOtherNodes(t *testing.T) {
	tier.Full(t)

	for name, flags := range map[string]string{"follower": "", "cache node": "--capacity=0"} {
		bubble.Run(t, name, func(t *testing.T) {
			c, img := startWithPolicy(t, 3, keepUsed)
			unused := harness.NewImage("app", "unused", 200)
			c.Must(c.Leader().Push(unused))

			// Restart a follower at a moment that makes it report its pulls just after each of the leader's periodic ticks. The
			// leader then has to ask it for the latest pulls before a cleanup.
			node := c.Follower()
			node.Stop()
			node.Flags = flags
			untilNextTick := shortMinute - time.Since(time.Now().Truncate(shortMinute))
			time.Sleep(untilNextTick + shortMinute/8)
			node.Start()

			waitUntilShortlyBefore(c, expiryHour)
			c.Must(node.Pull(img))

			waitForCleanup(c, expiryHour)
			wantTag(c, img, true)
			wantTag(c, unused, false)
		})
	}
}

func TestRecordedPullsSurviveARestart(t *testing.T) {
	tier.Full(t)

	crashSoon := func(node *harness.Node) {
		time.Sleep(2 * shortMinute)
		node.Kill()
	}

	for name, stop := range map[string]func(*harness.Node){"stop": (*harness.Node).Stop, "crash": crashSoon} {
		bubble.Run(t, name, func(t *testing.T) {
			c, img := startWithPolicy(t, 3, keepUsed)
			node := c.Follower()

			c.Must(node.Pull(img))
			stop(node)
			node.Start()

			waitForCleanup(c, expiryHour)
			wantTag(c, img, true)
		})
	}
}

func TestCleanupWaitsForANodeThatIsCutOff(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, img := startWithPolicy(t, 3, keepUsed)
		waitForCleanup(c, expiryHour-1)

		node := c.Follower()
		for _, other := range c.Others(node) {
			c.Net.Cut(node.Name, other.Name)
		}
		c.Must(node.PullDigests(img))

		time.Sleep(2 * shortHour)
		if c.Leader().Logged("postponing cleanup") == 0 {
			t.Error("the leader didn't log 'postponing cleanup' although a node is cut off, want that message")
		}

		c.Net.Heal()
		waitForCleanup(c, expiryHour)
		wantTag(c, img, true)
	})
}

func TestDeadNodePostponesCleanupOncePerOutage(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, img := startWithPolicy(t, 3, keepUsed)
		node := c.Follower()
		node.Kill()

		waitForCleanup(c, 1)
		time.Sleep(shortHour)
		wantTag(c, img, false)

		node.Start()
		c.WaitReady()
		time.Sleep(10 * shortMinute)
		node.Kill()

		time.Sleep(shortHour)
		if hour := clusterHour(c); hour != expiryHour {
			t.Errorf("the cluster hour is %d during the second outage, want it to stay at %d", hour, expiryHour)
		}
	})
}

func TestPolicyRunSkipsOnlyRulesThatNeedUnknownPulls(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, img := startWithPolicy(t, 3, client.Policy{Pattern: "other", KeepLast: 1})
		leader := c.Leader()
		waitForCleanup(c, expiryHour)

		c.Must(leader.Push(harness.NewImage("other", "1", 200)))
		c.Must(leader.Push(harness.NewImage("other", "2", 300)))
		c.Must(client.SetPolicy.Run(t.Context(), leader.Control(), client.Policy{Pattern: "app", KeepUsed: "1h"}))
		c.Follower().Kill()

		result, err := leader.Images().ApplyRetention(t.Context(), images.Step{})
		c.Must(err)
		if result.Deleted != 1 || result.Failed != 1 {
			t.Errorf("ApplyRetention = %+v, want one deleted tag and one failed repository", result)
		}
		wantTag(c, img, true)
	})
}
