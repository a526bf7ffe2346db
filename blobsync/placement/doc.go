// Package placement decides which nodes hold a blob, which replicas a push waits for, and in which order nodes copy a
// blob from each other.
//
// Start with [New] and [Layout.Holders] in layout.go, which rank the nodes for each digest by weighted rendezvous
// hashing. quorum.go has the rules for pushes, chain.go has the order of replication, and tolerance.go computes the
// fault tolerance and the free space that the cluster's status shows.
//
// # Terms
//
// A blob's holders are the nodes that should have a replica of it. Its origin is the node that received the upload, and
// need not be a holder. A storage node has a capacity above zero. Any other node is a cache node, and holds nothing.
//
// # Invariants
//
//   - The package does no I/O and uses only integer arithmetic, so all nodes compute the same holders from the same
//     node records.
//   - A blob's holders are spread over as many zones as possible.
//   - When a node joins, leaves or changes its capacity, replicas move only to or from that node.
//   - The ranking of nodes for a digest never changes between versions, because that would move stored blobs.
package placement
