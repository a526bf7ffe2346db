// Package blobsync replicates blobs to the nodes that should hold them, and lets any node serve any blob. Each node
// compares the blobs in the replicated state with those on its disk, and downloads what it lacks from other nodes.
//
// Start with [Sync] in sync.go, and then follow one of its three jobs:
//
//   - A push waits for replicas in [Sync.Ensure] (ensure.go).
//   - A pull reads through [Sync.Open] (read.go). read_source.go chooses a source, such as a download (fetch.go),
//     whose bytes fetch_transfer.go receives.
//   - In the background, compare.go finds missing and surplus replicas, which fetch_missing.go and release.go resolve.
//
// server.go has the protocol between nodes, and DESIGN.md gives the reasons for the design. The package doesn't depend
// on Raft: it sees the replicated state as an [Index], the other nodes as [Peers], a backup as a [Source], and other
// registries as [Upstreams].
//
// # Terms
//
//   - A blob's holders are the nodes that should have a replica of it, as package placement decides.
//   - Its origin is the node that received its upload.
//   - A substitute keeps a replica in place of a holder that is down or full.
//   - A blob is displaced if a substitute keeps it because a holder's disk is full.
//   - A replica is surplus if its node isn't a holder. Releasing it turns it into a cached blob, which may be evicted.
//   - To tail an upload or a download is to read its file while it is still growing.
//
// # Invariants
//
//   - A file becomes a blob only after this node has verified its digest.
//   - Other nodes and clients can read a blob while this node downloads it, but a client never gets the end of a blob
//     before its digest is verified.
//   - A client's range request is served from a verified file, on this node or another, unless the range extends to the
//     end of the blob.
//   - A cached blob never counts as a replica.
//   - One download of a digest serves all requests for it.
//   - A lost notification costs time but never data, because the comparison is repeated.
package blobsync
