package model

import "github.com/opencontainers/go-digest"

// Blob is a blob that at least one repository has. Nodes send it to each other as JSON.
type Blob struct {
	Digest digest.Digest `json:"digest"`
	Size   int64         `json:"size"`   // in bytes
	Origin NodeID        `json:"origin"` // the node that received the last upload
	Since  uint64        `json:"since"`  // log index of the last upload
	// CopyIn names a repository with an upstream that has the blob too. Since is 0 if the blob isn't in the state yet.
	CopyIn string `json:"-"`
}
