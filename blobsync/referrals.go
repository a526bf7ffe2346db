package blobsync

import (
	"slices"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/opencontainers/go-digest"

	"pier/blobsync/placement"
	"pier/internal/model"
)

const (
	// fanOut is how many readers get a blob directly from one node.
	fanOut = 2
	// referralTime is how long a node remembers a blob's readers after the last one has asked.
	referralTime = time.Minute
	maxReferrals = 4096 // blobs
)

// referrals spread the reads of a hot blob as a tree. A node remembers the nodes that have asked it for a blob, and
// refers later ones to them. They serve the blob while they download it.
type referrals struct {
	mu    sync.Mutex
	trees *lru.Cache[digest.Digest, *readerTree]
}

type readerTree struct {
	asked time.Time
	nodes []treeNode // this node, and then the readers in the order of their requests
}

type treeNode struct {
	id       model.NodeID
	children int
}

// referral is the error of a request that a peer has referred to another node.
type referral struct{ to model.NodeID }

func (r *referral) Error() string { return "referred to " + string(r.to) }

// choose returns the node that should send a blob to a reader: this node, or an earlier reader.
func (r *referrals) choose(layout *placement.Layout, d digest.Digest, self, reader model.NodeID) model.NodeID {
	r.mu.Lock()
	defer r.mu.Unlock()
	tree := &readerTree{nodes: []treeNode{{id: self}}}
	if known, ok := r.trees.Get(d); ok && time.Since(known.asked) < referralTime {
		tree = known
	}
	r.trees.Add(d, tree)
	tree.asked = time.Now()
	if slices.ContainsFunc(tree.nodes, func(n treeNode) bool { return n.id == reader }) {
		return self // later readers may wait for this one
	}
	parent := tree.parent(func(id model.NodeID) bool { return layout.Node(id).Up && layout.SameZone(id, reader) })
	if parent == nil { // a node that may not vote is taken to be far away
		parent = tree.parent(func(id model.NodeID) bool {
			return id == self || layout.Node(id).Up && !layout.Node(id).NonVoter
		})
	}
	parent.children++
	tree.nodes = append(tree.nodes, treeNode{id: reader})
	return parent.id
}

// parent returns the first usable node with fewer than fanOut children, or else the one with the fewest. It returns nil
// if no node is usable.
func (t *readerTree) parent(usable func(model.NodeID) bool) *treeNode {
	var best *treeNode
	for i := range t.nodes {
		if n := &t.nodes[i]; usable(n.id) && (best == nil || best.children >= fanOut && n.children < best.children) {
			best = n
		}
	}
	return best
}
