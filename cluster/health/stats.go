package health

import "time"

// Stats holds statistics about a node's blobs and its disk. Sizes are in bytes.
type Stats struct {
	Blobs        int64         // number of blobs stored on the node, not counting cached blobs
	BlobsMissing int64         // number of blobs that the node should store but doesn't have yet
	Bytes        int64         // total size of the stored blobs
	DiskFree     int64         // free space on the disk, including the space that cached blobs take
	MissingBytes int64         // total size of the missing blobs
	Surplus      int64         // number of blobs that the node keeps only until the responsible nodes have them
	Displaced    int64         // number of blobs that other nodes keep because this node is out of space
	CacheBytes   int64         // total size of the cached blobs
	Room         int64         // space for new blobs: free space plus cached blobs, minus the reserve
	MissingFor   time.Duration // how long the oldest missing blob has been missing
	Full         bool          // whether the disk is too full to accept pushes
	DiskFault    string        // why the disk can't accept pushes although it has free space, or ""

	// LowOnSpace is true if the node has so little free space that new blobs go to other nodes. Its disk may still
	// accept small writes.
	LowOnSpace bool `json:",omitempty"`
	// Fetching is true if the node is downloading missing blobs and can expect to get them.
	Fetching bool `json:",omitempty"`
	// Overdue is true if the node lacks blobs that it may still get, even if their downloads keep failing.
	Overdue bool `json:",omitempty"`
	// FetchStalls is true if the download of an overdue blob keeps failing, or crawls.
	FetchStalls bool `json:",omitempty"`
	// ReadsFail is true if the node can't read some of the blob files on its disk.
	ReadsFail bool `json:",omitempty"`
	// CatchingUp is true until the node has caught up after its start.
	CatchingUp bool `json:",omitempty"`

	// StateBytes is the size of the state file.
	StateBytes int64 `json:",omitempty"`
	// Compacting is true while the node compacts its state file.
	Compacting bool `json:",omitempty"`
	// CompactionFailed is true if the last attempt to compact the state file has failed.
	CompactionFailed bool `json:",omitempty"`

	// StateDamaged is true if the node's state is damaged, or differs from that of a majority.
	StateDamaged bool `json:",omitempty"`
	// StateHalted is true if the node applies no more log entries, because its state is damaged or an entry has failed.
	StateHalted bool `json:",omitempty"`
	// StateDisputed is true if the node's state differs from a voter's state, and no majority agrees.
	StateDisputed bool `json:",omitempty"`
	// StateAgreed is when a majority of the voters was last found to have the same state as the node.
	StateAgreed time.Time `json:",omitzero"`

	// BucketFails is true if the node's health check of the bucket, its uploads or its work as the leader fail.
	BucketFails bool `json:",omitempty"`
	// LacksBucket is true if the bucket holds blobs, and the node can't read it.
	LacksBucket bool `json:",omitempty"`
	// BucketPaused is true if the cluster has paused its bucket.
	BucketPaused bool `json:",omitempty"`

	// VirtualIPs says whether the node's machine holds the virtual IP address that the node is configured with. It is
	// empty if there is no such address, and nil if the node can't tell.
	VirtualIPs map[string]bool `json:",omitzero"`
}
