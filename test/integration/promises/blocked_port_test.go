package promises

import (
	"slices"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/placement"
	"pier/cmd/pier/config"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// A leader that accepts no connections is replaced, though its heartbeats arrive.
func TestLeaderWithABlockedPortIsReplaced(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		c.Eventually("all nodes vote", func() bool {
			return !slices.ContainsFunc(c.Nodes, func(x *harness.Node) bool { return !x.Cluster().Voting() })
		})
		blocked := c.Leader()
		c.Net.BlockTCP(blocked.Name)
		for _, x := range c.Others(blocked) {
			img := harness.NewImage("team/app", x.Name, 1000)
			c.Must(x.Push(img))
			c.Must(x.Pull(img))
		}
		c.Eventually("the blocked node no longer leads", func() bool { return blocked.Cluster().Role() != "leader" })
	})
}

// A node accepts no connections, although gossip reports it as alive. Other nodes store its replicas until it is
// reachable again.
func TestAnotherNodeStoresTheReplicasOfABlockedNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartConfigured(t, 3, func(_ *harness.Node, cfg *config.Config) { cfg.Replicas = 2 })
		blocked := c.Follower()

		img := harness.NewImage("team/app", "1")
		for !slices.Contains(holdersOf(c, img.AnyBlob()), model.NodeID(blocked.ID())) {
			img = harness.NewImage("team/app", "1")
		}

		blob := img.AnyBlob()
		others := c.Others(blocked)
		if !slices.Contains(holdersOf(c, blob), model.NodeID(others[0].ID())) {
			slices.Reverse(others)
		}
		holder, substitute := others[0], others[1]

		c.Net.BlockTCP(blocked.Name)
		c.Must(holder.PushPatiently(img))
		if !substitute.Holds(blob) {
			t.Error("the push was acknowledged before the substitute node had a replica")
		}

		c.Net.Heal()
		c.Eventually("only the two assigned nodes have the blob", func() bool {
			return blocked.Holds(blob) && holder.Holds(blob) && !substitute.Holds(blob)
		})
	})
}

// holdersOf returns the two nodes that should hold a blob.
func holdersOf(c *harness.Cluster, d digest.Digest) []model.NodeID {
	var nodes []model.Node
	for _, x := range c.Nodes {
		nodes = append(nodes, model.Node{ID: model.NodeID(x.ID())})
	}
	return placement.New(nodes, placement.Settings{Replicas: 2}).Holders(d)
}

// awayLog is what the leader logs when it lets other nodes take over a member's replicas.
const awayLog = "action=away"

// startWithSpare starts three voters and a spare non-voter, and pushes some images. It then waits until the cluster is
// idle, when nodes probe each other least often.
func startWithSpare(t *testing.T) (c *harness.Cluster, follower, spare *harness.Node, images []harness.Image) {
	c = harness.StartConfigured(t, 4, func(_ *harness.Node, cfg *config.Config) {
		cfg.MaxVoters = 3
		cfg.Replicas = 2
		cfg.RepairDelay = 10 * time.Second
	})
	images = pushMany(c, c.Leader(), 8)
	time.Sleep(30 * time.Second)

	byRole := make(map[string]*harness.Node)
	for _, x := range c.Nodes {
		byRole[x.Cluster().Role()] = x
	}

	return c, byRole["voter"], byRole["nonvoter"], images
}

// memberOf returns the leader's view of a node.
func memberOf(c *harness.Cluster, x *harness.Node) model.Node {
	return c.Leader().Blobs().Layout().Node(model.NodeID(x.ID()))
}

func countLogged(c *harness.Cluster, text string) (count int) {
	for _, x := range c.Nodes {
		count += x.Logged(text)
	}
	return count
}

func TestBlockedVoterIsReplaced(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, blocked, spare, images := startWithSpare(t)
		c.Net.BlockTCP(blocked.Name)
		defer c.Net.Heal()

		c.Within(time.Minute, "the spare node has taken over", func() bool {
			return memberOf(c, spare).Votes && !memberOf(c, blocked).Votes && memberOf(c, blocked).Away
		})
		for _, img := range images {
			blob := img.AnyBlob()
			c.Eventually("two reachable nodes have the blob", func() bool {
				return len(slices.DeleteFunc(c.Others(blocked), func(x *harness.Node) bool { return !x.Holds(blob) })) >= 2
			})
		}

		// Stop one follower and restart the other, so that only the leader knows that the blocked node is unreachable. The
		// leader must not conclude that the blocked node has returned.
		followers := slices.DeleteFunc(c.Others(blocked), func(x *harness.Node) bool { return x == c.Leader() })
		followers[0].Kill()
		followers[1].Kill()
		followers[1].Start()
		time.Sleep(5 * time.Second)
		followers[0].Start()
		time.Sleep(time.Minute)
		if got := countLogged(c, "action=back peer="+blocked.ID()); got != 0 {
			t.Errorf("the blocked node was logged as having returned %d times, want 0", got)
		}

		c.Net.Heal()
		c.Within(10*time.Second, "the unblocked node is no longer marked as away", func() bool {
			return !memberOf(c, blocked).Away
		})
	})
}

func TestMinorFaultsReplaceNoVoter(t *testing.T) {
	tier.Full(t)

	faults := map[string]func(c *harness.Cluster, voter *harness.Node){
		"one broken link": func(c *harness.Cluster, voter *harness.Node) {
			c.Net.Cut(c.Leader().Name, voter.Name)
		},
		"short outages": func(c *harness.Cluster, voter *harness.Node) {
			for range 5 {
				c.Net.BlockTCP(voter.Name)
				time.Sleep(5 * time.Second)
				c.Net.Heal()
				time.Sleep(10 * time.Second)
			}
		},
	}

	for name, inject := range faults {
		bubble.Run(t, name, func(t *testing.T) {
			c, voter, spare, _ := startWithSpare(t)
			defer c.Net.Heal()

			inject(c, voter)
			time.Sleep(time.Minute)

			if got := spare.Cluster().Role(); got != "nonvoter" {
				t.Errorf("role of the spare node = %s, want nonvoter", got)
			}
			if got := countLogged(c, awayLog); got != 0 {
				t.Errorf("nodes were marked as away %d times, want 0", got)
			}
		})
	}
}
