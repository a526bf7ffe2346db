package cluster

import (
	"time"

	"pier/cluster/raftnet"
)

// behind reports whether a node lags, in blobs or log entries, by more than is normal during pushes.
func (n NodeStatus) behind(newest uint64) bool {
	return n.BlobsMissing > 0 && n.MissingFor > usualCopying || n.AppliedIndex+raftnet.MaxAppend < newest
}

func (f Figures) takesPushes() bool { return !f.Full && f.DiskFault == "" }

// DiskFailure returns the error with which the disk has refused a write to the log or the state, or nil.
func (n *node) DiskFailure() error { return n.cfg.Disk.Failure() }

// Alone reports whether this node has reached no majority for longer than an election takes.
func (n *node) Alone() bool { return n.raft.Leaderless() > max(3*n.cfg.RaftTimeout, 2*time.Second) }
