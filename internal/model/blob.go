package model

import "github.com/opencontainers/go-digest"

// Blob describes a blob that belongs to at least one repository. Nodes exchange these descriptions as JSON.
type Blob struct {
	Digest digest.Digest `json:"digest"`
	Size   int64         `json:"size"`   // the size in bytes
	Origin NodeID        `json:"origin"` // the node that received the blob's most recent upload
	Since  uint64        `json:"since"`  // the Raft log index of that upload; 0 if the blob isn't in the state yet

	// CopyIn, if it isn't empty, names a mirrored repository. The blob can also be downloaded from that repository's
	// upstream.
	CopyIn string `json:"-"`
}
