package model

import "github.com/opencontainers/go-digest"

// Companions says what an export of a platform takes along from the indexes that list it, and what it leaves behind.
type Companions struct {
	Platform digest.Digest

	// Signed is true if the platform borrows a signature. Index then has that signature, but is empty if the caller may
	// not see it.
	Signed bool
	Index  digest.Digest
	// Exportable is true if the index is known not to have been deleted by hand, so that it may leave the registry with
	// the platform.
	Exportable bool
	// Partial is true if further indexes have the signatures of other signers.
	Partial bool

	// Attestation is the only BuildKit attestation that may be exported without its index. It can be empty.
	Attestation digest.Digest
	// LosesSBOM is true if the platform borrows an SBOM that isn't exported.
	LosesSBOM bool

	// Incomplete is true if some builds or attachments can't be read, so that the platform may borrow more.
	Incomplete bool
}
