package placement

import (
	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// Departure describes nodes that are about to stop or to be removed.
type Departure struct {
	Departing []model.NodeID
	// Remaining are the nodes whose replicas count afterwards.
	Remaining []model.NodeID
	// Successor is the layout under which the remaining replicas of each blob must be Durable. If it is nil, one
	// remaining replica is enough.
	Successor *Layout
	// Verify makes a node read and hash each blob of which it would have the last replica.
	Verify bool
}

// Stranded counts the blobs that a Departure would leave with too few replicas.
type Stranded struct {
	Blobs    int
	Bytes    int64
	Examples []digest.Digest // at most three
	// Unverified counts those of the blobs whose last replica has failed its verification.
	Unverified int
}

const maxExamples = 3

// Add counts one more blob.
func (s *Stranded) Add(b model.Blob) {
	s.Blobs++
	s.Bytes += b.Size

	if len(s.Examples) < maxExamples {
		s.Examples = append(s.Examples, b.Digest)
	}
}
