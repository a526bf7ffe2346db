package client

// Compaction is the result of compacting a node's state file.
type Compaction struct {
	// Node is the name of the node.
	Node string `json:"node"`
	// Before is the size of the state before the compaction, in bytes.
	Before int64 `json:"before"`
	// After is the size of the state after the compaction, in bytes.
	After int64 `json:"after"`
}

// CompactionProgress is the progress of the compaction that is running on a node.
type CompactionProgress struct {
	// Copied is the number of bytes that have been copied.
	Copied int64 `json:"copied"`
	// Total is the estimated number of bytes to copy, or 0 if no compaction is running.
	Total int64 `json:"total"`
}

var (
	// CompactState compacts the state file of the node that receives the call, and responds when it has finished.
	// Closing the connection abandons the compaction.
	CompactState = Call[None, Compaction]{Path: "/compaction/now"}

	// GetCompaction returns the progress of the compaction on the node that receives the call.
	GetCompaction = Call[None, CompactionProgress]{
		Path: "/compaction", Stability: Internal, Right: MayMonitor, Read: true,
	}
)
