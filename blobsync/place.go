package blobsync

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// Place returns the nodes that should hold a digest: the first replicas nodes in rendezvous order (Thaler and
// Ravishankar, 1998). With this order, only the blobs of a node that joins or leaves have to move. With replicas 0,
// Place returns all nodes in this order.
func Place(d digest.Digest, nodes []model.Node, replicas int) []model.NodeID {
	type scored struct {
		id    model.NodeID
		score uint64
	}
	all := make([]scored, 0, len(nodes))
	for _, n := range nodes {
		sum := sha256.Sum256([]byte(string(n.ID) + "\x00" + string(d)))
		all = append(all, scored{n.ID, binary.BigEndian.Uint64(sum[:8])})
	}
	slices.SortFunc(all, func(a, b scored) int {
		return cmp.Or(cmp.Compare(b.score, a.score), cmp.Compare(a.id, b.id))
	})
	if replicas > 0 && replicas < len(all) {
		all = all[:replicas]
	}
	out := make([]model.NodeID, 0, len(all))
	for _, s := range all {
		out = append(out, s.id)
	}
	return out
}

// holders returns the nodes that should hold a blob.
func (c *cluster) holders(d digest.Digest, nodes []model.Node) []model.NodeID {
	return c.choose(d, c.active(nodes, len(nodes)))
}

// choose is like Place, but computes no order if all nodes hold all blobs.
func (c *cluster) choose(d digest.Digest, nodes []model.Node) []model.NodeID {
	if c.cfg.Replicas > 0 {
		return Place(d, nodes, c.cfg.Replicas)
	}
	all := make([]model.NodeID, len(nodes))
	for i, n := range nodes {
		all[i] = n.ID
	}
	return all
}

// pushTargets returns the nodes that a push asks to copy a blob: the nodes that should hold it, and a substitute for
// each of them that is down or has no space.
func (c *cluster) pushTargets(d digest.Digest, nodes []model.Node, full map[model.NodeID]bool) []model.NodeID {
	up := slices.DeleteFunc(slices.Clone(nodes), func(n model.Node) bool { return !n.Up })
	if 2*len(up) <= len(nodes) {
		up = slices.Clone(nodes) // without a majority the push will fail anyway
	}
	up = slices.DeleteFunc(up, func(n model.Node) bool { return full[n.ID] })
	targets := append(c.holders(d, nodes), c.choose(d, c.active(up, len(nodes)))...)
	slices.Sort(targets)
	return slices.Compact(targets)
}

// active leaves out nodes that are away or draining, unless fewer than majority(size) nodes would remain. size is the
// number of nodes in the cluster.
func (c *cluster) active(nodes []model.Node, size int) []model.Node {
	out := slices.DeleteFunc(slices.Clone(nodes), func(n model.Node) bool { return n.Away || n.Draining })
	if len(out) < c.majority(size) {
		return nodes
	}
	return out
}

// holdsHere reports whether this node should hold a blob.
func (c *cluster) holdsHere(d digest.Digest, nodes []model.Node) bool {
	return slices.Contains(c.holders(d, nodes), c.peers.ID())
}

// countsHere reports whether a push may count this node's copy. The copies of a leaving node never count. Those of a
// draining node count only if too few other nodes can take the blob. Read nodes after storing the file: an older list
// may not show that this node has begun to drain, and the drain could miss the file.
func (c *cluster) countsHere(d digest.Digest, nodes []model.Node) bool {
	if c.leaving.Load() {
		return false
	}
	draining := func(n model.Node) bool { return n.ID == c.peers.ID() && n.Draining }
	return !slices.ContainsFunc(nodes, draining) || slices.Contains(c.pushTargets(d, nodes, nil), c.peers.ID())
}

// counted lists the blobs on this disk that a push may count, and the others.
func (c *cluster) counted(blobs []model.Blob) (here []digest.Digest, others []model.Blob) {
	held := make([]bool, len(blobs))
	for i, b := range blobs {
		held[i] = c.store.HasCopy(b.Digest, b.Size)
	}
	nodes := c.peers.Nodes()
	for i, b := range blobs {
		if held[i] && c.countsHere(b.Digest, nodes) {
			here = append(here, b.Digest)
		} else {
			others = append(others, b)
		}
	}
	return here, others
}

// chain returns the order in which nodes copy a blob: first its origin, then the others in rendezvous order. Each node
// downloads from the node before it, which may still be downloading the blob.
func chain(b model.Blob, nodes []model.Node) []model.NodeID {
	order := Place(b.Digest, nodes, 0)
	if i := slices.Index(order, b.Origin); i > 0 {
		order = slices.Insert(slices.Delete(order, i, i+1), 0, b.Origin)
	}
	return order
}
