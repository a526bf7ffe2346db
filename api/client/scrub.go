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
	// Failure explains why the node couldn't check or repair everything.
	Failure string `json:"failure,omitempty"`
	// Error explains why the node's progress couldn't be retrieved.
	Error string `json:"error,omitempty"`
	// Bucket describes the node's latest check of the bucket. It is absent if the registry has no bucket.
	Bucket *BucketScrub `json:"bucket,omitempty"`
}

// BucketScrub describes a check of the bucket's objects.
type BucketScrub struct {
	// Began is when the check began. It is absent if the node has made none since it started.
	Began time.Time `json:"began,omitzero"`
	// Ended is when the check ended.
	Ended time.Time `json:"ended,omitzero"`
	// Reads is true if the check reads the objects. Otherwise it only compares their names and sizes with the state.
	Reads bool `json:"reads"`
	// Objects is the number of objects at the beginning.
	Objects int64 `json:"objects"`
	// Read is the number of objects that have been read, or found to be lost.
	Read int64 `json:"read"`
	// Unread is the number of objects that were skipped because the bucket failed.
	Unread int64 `json:"unread"`
	// Lost is the number of objects that were missing, archived or damaged.
	Lost int64 `json:"lost"`
	// Error says why the check is incomplete.
	Error string `json:"error,omitempty"`
}

// ScrubRequest holds the options of a scrub.
type ScrubRequest struct {
	// ReadBucket makes the leader download and verify every object in the bucket, instead of only listing them.
	ReadBucket bool `json:"read_bucket,omitempty"`
}

func (r ScrubRequest) target() string {
	if r.ReadBucket {
		return "read-bucket"
	}
	return ""
}

var (
	// GetScrub returns each node's progress in verifying its stored files.
	GetScrub = Call[None, []Scrub]{Path: "/scrub", Right: MayMonitor, Read: true}

	// StartScrub makes every node start verifying all its stored files. It doesn't wait for the nodes to finish.
	StartScrub = Call[ScrubRequest, []Scrub]{Path: "/scrub/now", Target: ScrubRequest.target}
)
