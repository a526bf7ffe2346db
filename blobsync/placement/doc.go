// Package placement decides which nodes hold a blob, which copies a push waits for, and in which order nodes copy a
// blob from each other.
//
// Invariants: it is pure, and uses only integers, so all nodes compute the same holders from the same records. Holders
// are in as many zones as possible. When a node joins, leaves, or changes its capacity, only copies to or from that
// node move. The order of nodes for a digest never changes between versions, since that would move stored blobs.
package placement
