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
	// Successor is the layout after the departure, under which the remaining replicas of each blob must be Durable. If
	// it is nil, one remaining replica is enough.
	Successor *Layout
	// Verify makes a node read and hash each blob of which it would have the last replica.
	Verify bool
}

// Stranded counts the blobs that a Departure would leave with too few replicas.
type Stranded struct {
	Blobs int
	Bytes int64
	// Examples has the digests of up to three stranded blobs.
	Examples []digest.Digest
	// Unverified counts the blobs that are stranded because their last replica failed verification.
	Unverified int
}

const maxExamples = 3

// Add counts b as stranded, and keeps its digest as an example if there are fewer than three.
func (s *Stranded) Add(b model.Blob) {
	s.Blobs++
	s.Bytes += b.Size

	if len(s.Examples) < maxExamples {
		s.Examples = append(s.Examples, b.Digest)
	}
}
