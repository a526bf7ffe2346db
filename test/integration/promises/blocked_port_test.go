package promises

import (
	"slices"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/placement"
	"pier/cmd/pier/config"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

// A leader that accepts no connections is replaced, though its heartbeats arrive.
func TestLeaderWithABlockedPort(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		c.Eventually("all nodes vote", func() bool {
			return !slices.ContainsFunc(c.Nodes, func(x *harness.Node) bool { return !x.Cluster().Voting() })
		})
		blocked := c.Leader()
		c.Net.BlockTCP(blocked.Name)
		for _, x := range c.Others(blocked) {
			c.Must(x.PushPatiently(harness.NewImage("team/app", x.Name, 1000)))
		}
		c.Eventually("the blocked node no longer leads", func() bool { return blocked.Cluster().Role() != "leader" })
	})
}

// A node that gossip calls alive accepts no connections. Other nodes hold its blobs until it has them.
func TestHolderWithABlockedPort(t *testing.T) {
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
			t.Error("the push returned with one copy")
		}

		c.Net.Heal()
		c.Eventually("only the holders have the blob", func() bool {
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
