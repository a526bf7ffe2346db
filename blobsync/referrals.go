package blobsync

import (
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/placement"
	"pier/internal/cache"
	"pier/internal/model"
)

const (
	// fanOut is how many other nodes a node sends a blob to before further requests are referred elsewhere.
	fanOut = 2

	// referralTime is how long after the last request a node remembers which nodes have asked it for a blob.
	referralTime = time.Minute

	// maxReferrals limits the number of blobs whose readers are remembered.
	maxReferrals = 4096
)

// referrals spreads the load of a popular blob over a distribution tree. A node remembers which nodes have asked it for
// the blob, and refers later readers to those nodes, which can serve the blob while they are still downloading it.
type referrals struct {
	mu    sync.Mutex
	trees cache.LRU[digest.Digest, *readerTree]
}

// readerTree records the nodes that have recently asked this node for one blob.
type readerTree struct {
	asked time.Time  // the time of the latest request
	nodes []treeNode // this node, followed by the readers in the order of their requests
}

type treeNode struct {
	id       model.NodeID
	children int
}

// referral is the error that a request for a blob returns when the peer names another node to download it from.
type referral struct{ to model.NodeID }

func (r *referral) Error() string { return "referred to " + string(r.to) }

// choose returns the node that should send a blob to reader: either this node or an earlier reader.
func (r *referrals) choose(layout *placement.Layout, d digest.Digest, self, reader model.NodeID) model.NodeID {
	r.mu.Lock()
	defer r.mu.Unlock()

	tree, known := r.trees.Get(d)
	if !known || time.Since(tree.asked) >= referralTime {
		tree = &readerTree{nodes: []treeNode{{id: self}}}
	}
	tree.asked = time.Now()
	r.trees.Add(d, tree)

	// Serve a returning reader directly. A referral could lead to a later reader that is waiting for this one.
	if slices.ContainsFunc(tree.nodes, func(n treeNode) bool { return n.id == reader }) {
		return self
	}

	// Prefer a node in the reader's zone. Failing that, avoid non-voters, which are assumed to be far away.
	parent := tree.parent(func(id model.NodeID) bool {
		return layout.Node(id).Up && layout.SameZone(id, reader)
	})
	if parent == nil {
		parent = tree.parent(func(id model.NodeID) bool {
			n := layout.Node(id)
			return id == self || (n.Up && !n.NonVoter)
		})
	}

	parent.children++
	tree.nodes = append(tree.nodes, treeNode{id: reader})

	return parent.id
}

// parent returns the first usable node with fewer than fanOut children, or else the usable node with the fewest
// children. It returns nil if no node is usable.
func (t *readerTree) parent(usable func(model.NodeID) bool) *treeNode {
	var leastBusy *treeNode
	for i := range t.nodes {
		n := &t.nodes[i]
		if !usable(n.id) {
			continue
		}

		if n.children < fanOut {
			return n
		}
		if leastBusy == nil || n.children < leastBusy.children {
			leastBusy = n
		}
	}

	return leastBusy
}
