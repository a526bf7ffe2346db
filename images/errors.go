package images

import (
	"errors"
	"fmt"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/disk"
	"pier/internal/model"
)

// ErrNoMajority refuses a push while this node has known no leader for ten seconds.
var ErrNoMajority = errors.New("this node reaches no majority of the cluster: " + model.MajorityRemedy)

// DiskFullError says that this node's disk has no room for an upload, but the disk of the node Other has. No byte of
// the blob was read. It matches disk.ErrNoSpace.
type DiskFullError struct{ Other model.NodeID }

func (e *DiskFullError) Error() string {
	return fmt.Sprintf("the disk of this node is full; upload the blob to node %s", e.Other)
}

// Unwrap returns disk.ErrNoSpace.
func (e *DiskFullError) Unwrap() error { return disk.ErrNoSpace }

// DigestError says that a manifest doesn't have the digest that it was pushed under.
type DigestError struct{ Actual digest.Digest }

func (e *DigestError) Error() string {
	return fmt.Sprintf("the manifest's bytes have the digest %s, not the one in the path", e.Actual)
}

// SizeError says that a manifest gives a blob the wrong size. Sizes are in bytes.
type SizeError struct {
	Digest          digest.Digest
	Claimed, Actual int64
}

func (e *SizeError) Error() string {
	return fmt.Sprintf("the manifest gives %s a size of %d bytes, but it has %d", e.Digest, e.Claimed, e.Actual)
}

// IsUnknown reports whether err says that a repository, a manifest or a blob doesn't exist.
func IsUnknown(err error) bool {
	return errors.Is(err, fsm.ErrManifestUnknown) || errors.Is(err, fsm.ErrNameUnknown) ||
		errors.Is(err, fsm.ErrBlobUnknown)
}
