// Package blobsync copies blobs to the nodes that should hold them. For that, each node compares the blobs in the
// replicated state with those on its disk.
//
// Invariants: a file becomes a blob only after this node has checked its digest. Other nodes can read a blob while this
// node downloads it. Clients can too, but they never get the end of a blob before its digest was checked. Clients'
// range requests are answered from a verified file, on this node or another, unless they reach the blob's end. A cached
// blob never counts as a copy. One download of a digest serves all requests for it. A lost notification costs time,
// never data, since the comparison is repeated.
//
// It knows no Raft: the state is an Index, the other nodes are Peers, a backup is a Source, and other registries are
// Upstreams.
package blobsync
