package model

import (
	"crypto/rand"
	"errors"
	"path"
	"regexp"
	"strings"

	"github.com/opencontainers/go-digest"
)

// ErrBucket means that a blob can't be read because the bucket fails. It doesn't mean that the blob is lost.
var ErrBucket = errors.New("the bucket can't be read")

// BucketMode says how a cluster uses its S3 bucket. The values are stored, and shown to users.
type BucketMode string

// A cluster reads its bucket in every mode, but changes it only while it is active.
const (
	NoBucket      BucketMode = ""
	BucketActive  BucketMode = "active"
	BucketPaused  BucketMode = "paused"
	BucketLeaving BucketMode = "leaving" // The blobs are moving back to the disks.
)

// ObjectStatus is what the state knows about a blob's object in the bucket.
type ObjectStatus int

// A suspect object may be missing or damaged. It is still read, but the blob is uploaded again.
const (
	NoObject ObjectStatus = iota
	ObjectStored
	ObjectSuspect
)

// ObjectState says how far a node may rely on the bucket for one blob.
type ObjectState struct {
	Mode   BucketMode
	Status ObjectStatus
	// Unchecked is true if a client has uploaded the blob again, and its stored object hasn't been read since.
	Unchecked bool
	// Healthy is true if the node's last health check has reached the bucket, and has found no other cluster using it.
	Healthy bool
	// Outage is true if the bucket is active and can't be reached, but doesn't look lost.
	Outage bool
}

// IsStored reports whether the blob has an object that is believed to be intact.
func (s ObjectState) IsStored() bool { return s.Status == ObjectStored }

// IsDoubted reports whether a cached file of the blob may be its last good copy.
func (s ObjectState) IsDoubted() bool { return s.Status == ObjectSuspect || s.Unchecked }

// RelievesHolders reports whether the blob's holders have no need to fetch it.
func (s ObjectState) RelievesHolders() bool {
	return s.IsStored() && !s.Unchecked && s.Mode != BucketLeaving
}

// ReplacesReplicas reports whether the object replaces the write quorum of a push, and lets nodes release their
// replicas.
func (s ObjectState) ReplacesReplicas() bool {
	return s.RelievesHolders() && s.Mode == BucketActive && s.Healthy
}

// PieceSize is the number of bytes that each of an object's checksums covers.
const PieceSize = 4 << 20

// ObjectKey names one upload of a blob, in the form blobs/ALGORITHM/HEX.RANDOM.
type ObjectKey string

var objectKeyPattern = regexp.MustCompile(`^blobs/(sha256/[0-9a-f]{64}|sha512/[0-9a-f]{128})\.[A-Z2-7]{26}$`)

// NewObjectKey returns a key that has never been used, so that no delayed DELETE can hit it.
func NewObjectKey(d digest.Digest) ObjectKey { return ObjectKeyOf(d, "."+rand.Text()[:26]) }

// ObjectKeyOf puts a key together from its digest and its Suffix.
func ObjectKeyOf(d digest.Digest, suffix string) ObjectKey {
	return ObjectKey("blobs/" + strings.Replace(string(d), ":", "/", 1) + suffix)
}

// Suffix returns the key's random part, with its dot.
func (k ObjectKey) Suffix() string { return path.Ext(string(k)) }

// Digest returns the digest of the key's blob, or "" if Pier can't have written the key.
func (k ObjectKey) Digest() digest.Digest {
	match := objectKeyPattern.FindStringSubmatch(string(k))
	if match == nil {
		return ""
	}
	return digest.Digest(strings.Replace(match[1], "/", ":", 1))
}
