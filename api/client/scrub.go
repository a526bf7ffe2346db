package client

import "time"

// Scrub is a node's progress in verifying its blobs, and how many damaged ones it has found.
type Scrub struct {
	Node    string    `json:"node"`
	Done    float64   `json:"done"`             // finished part of this pass, from 0 to 1
	Checked time.Time `json:"checked,omitzero"` // end of the last pass started by StartScrub
	Files   int64     `json:"files"`
	Damaged int64     `json:"damaged"`
	Missing int64     `json:"missing"` // blobs that this node still has to copy from another node
	Error   string    `json:"error,omitempty"`
}

var (
	// GetScrub returns how far each node's scrub is.
	GetScrub = Call[None, []Scrub]{Path: "/scrub", Right: MayMonitor, Read: true}
	// StartScrub makes each node read all its files now.
	StartScrub = Call[None, []Scrub]{Path: "/scrub/now"}
)
