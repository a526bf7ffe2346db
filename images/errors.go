package images

import (
	"errors"
	"fmt"

	"github.com/opencontainers/go-digest"

	"pier/cluster"
	"pier/fsm"
	"pier/internal/model"
)

// ErrNoMajority refuses a push while this node has known no leader for ten seconds.
var ErrNoMajority = errors.New("this node reaches no majority of the cluster: " + model.MajorityRemedy)

// ErrBehind says that this node reaches a majority, but hasn't applied all that was acknowledged. The leader can answer
// a read in its place.
var ErrBehind = cluster.ErrBehind

// BehindError matches ErrBehind, and names the leader.
type BehindError = cluster.BehindError

// ElsewhereError says that this node's disk can't take an upload, but the disk of the node Other can. No byte of the
// blob was read. Err is the reason.
type ElsewhereError struct {
	Other model.NodeID
	Err   error
}

func (e *ElsewhereError) Error() string {
	return fmt.Sprintf("upload the blob to node %s: %v", e.Other, e.Err)
}

// Unwrap returns Err.
func (e *ElsewhereError) Unwrap() error { return e.Err }

// DigestError says that a manifest doesn't have the digest that it was pushed under.
type DigestError struct{ Actual digest.Digest }

func (e *DigestError) Error() string {
	return fmt.Sprintf("the manifest's bytes have the digest %s, not the one in the path", e.Actual)
}

// IsUnknown reports whether err says that a repository, a manifest or a blob doesn't exist.
func IsUnknown(err error) bool {
	return errors.Is(err, fsm.ErrManifestUnknown) || errors.Is(err, fsm.ErrNameUnknown) ||
		errors.Is(err, fsm.ErrBlobUnknown)
}

// ErrTagLimit is returned for a request that sets more than MaxTags tags.
var ErrTagLimit = fmt.Errorf("at most %d tags can be set at once", MaxTags)

// Refusal classifies a RequestError.
type Refusal int

// These are the reasons for which a request can be refused.
const (
	Invalid  Refusal = iota // the request is malformed
	NotFound                // the request names something that doesn't exist
	Conflict                // the current state doesn't allow the request
	TooLarge                // the request exceeds a size limit
)

// RequestError reports that a request breaks one of this package's rules. Its message is meant for the user.
type RequestError struct {
	Reason  Refusal
	Message string
}

func (e *RequestError) Error() string { return e.Message }

func refuse(reason Refusal, format string, args ...any) error {
	return &RequestError{Reason: reason, Message: fmt.Sprintf(format, args...)}
}

func isDamaged(err error) bool {
	_, damaged := errors.AsType[*fsm.DamagedManifestError](err)
	return damaged
}
