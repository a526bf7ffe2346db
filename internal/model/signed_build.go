package model

import "github.com/opencontainers/go-digest"

// SignedBuild is the index from which a platform borrows a signature.
type SignedBuild struct {
	// Index is empty if the caller may not see it.
	Platform, Index digest.Digest
	// Exportable is true if the index is known not to have been deleted by hand, so that it may leave the registry with
	// the platform.
	Exportable bool
	// Partial is true if further indexes have the signatures of other signers.
	Partial bool
}
