package cluster

import (
	"time"

	"pier/cluster/raftnet"
)

// behind reports whether a node lags, in blobs or log entries, by more than is normal during pushes.
func (n NodeStatus) behind(newest uint64) bool {
	return n.BlobsMissing > 0 && n.MissingFor > usualCopying || n.AppliedIndex+raftnet.MaxAppend < newest
}

// DiskHangs reports whether a write to the Raft log has been waiting for the disk for ten seconds. With three or more
// voters, the node stops instead.
func (n *node) DiskHangs() bool { return n.raft.Log.Hangs() }

// Alone reports whether this node has reached no majority for longer than an election takes.
func (n *node) Alone() bool { return n.raft.Leaderless() > max(3*n.cfg.RaftTimeout, 2*time.Second) }
