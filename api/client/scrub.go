package client

import "time"

// Scrub is the progress of one node's scrub, which reads the stored files to detect corruption.
type Scrub struct {
	// Node is the name of the node.
	Node string `json:"node"`
	// Done is the finished fraction of the current scrub, from 0 to 1.
	Done float64 `json:"done"`
	// Checked is when a manually started scrub last finished without failures.
	Checked time.Time `json:"checked,omitzero"`
	// Files is the number of files that the node has verified since it started.
	Files int64 `json:"files"`
	// Damaged is the number of faults that the node has found since it started.
	Damaged int64 `json:"damaged"`
	// Missing is the number of blobs that the node still has to fetch from other nodes.
	Missing int64 `json:"missing"`
	// Error explains why the node's progress couldn't be retrieved.
	Error string `json:"error,omitempty"`
}

var (
	// GetScrub returns each node's progress in verifying its stored files.
	GetScrub = Call[None, []Scrub]{Path: "/scrub", Right: MayMonitor, Read: true}

	// StartScrub makes every node start verifying all its stored files. It doesn't wait for the nodes to finish.
	StartScrub = Call[None, []Scrub]{Path: "/scrub/now"}
)
