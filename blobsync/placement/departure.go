package placement

import (
	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// Departure describes nodes that are about to stop or to be removed.
type Departure struct {
	Departing []model.NodeID
	// Remaining lists the nodes whose replicas will still be available after the departure.
	Remaining []model.NodeID
	// Successor is the layout after the departure. The remaining replicas of each blob must satisfy Successor.Durable.
	// If Successor is nil, one remaining replica is enough.
	Successor *Layout
	// Verify requires a node that would be left with a blob's only replica to read that replica and check its digest.
	Verify bool
}

// Stranded counts the blobs that a Departure would leave with too few replicas.
type Stranded struct {
	Blobs int
	Bytes int64
	// Examples contains the digests of up to three stranded blobs.
	Examples []digest.Digest
	// Unverified counts the blobs that are stranded because their last replica failed verification.
	Unverified int
}

const maxExamples = 3

// Add counts b as stranded, and keeps its digest as an example unless there are three examples already.
func (s *Stranded) Add(b model.Blob) {
	s.Blobs++
	s.Bytes += b.Size

	if len(s.Examples) < maxExamples {
		s.Examples = append(s.Examples, b.Digest)
	}
}
