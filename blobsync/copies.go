package blobsync

import "cmp"

// majority returns the size of a majority of a blob's holders, in a cluster of the given number of active nodes. With
// that many copies, a blob survives the loss of any minority of its holders.
func (c *cluster) majority(nodes int) int {
	if c.cfg.Replicas > 0 {
		nodes = min(nodes, c.cfg.Replicas)
	}
	return nodes/2 + 1
}

// copies returns how many copies of a blob a push waits for: WriteQuorum or, by default, the majority. If the blob has
// fewer holders now, the push waits for all of them.
func (c *cluster) copies(nodes, holders int) int {
	need := cmp.Or(c.cfg.WriteQuorum, c.majority(nodes))
	return min(need, max(holders, 1))
}
