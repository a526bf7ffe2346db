package blobsync

import (
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// followersOf returns the chain of nodes that copy an upload of this node: as many as a push needs besides this node.
func (c *cluster) followersOf(upload string, nodes []model.Node) []model.NodeID {
	need := c.copies(len(nodes), len(c.holders("", nodes))) - 1
	others := slices.DeleteFunc(slices.Clone(c.active(nodes, len(nodes))), func(n model.Node) bool {
		return !n.Up || n.ID == c.peers.ID()
	})
	order := Place(digest.Digest(upload), others, 0)
	return order[:min(need, len(order))]
}
