package images

import (
	"context"
	"errors"
	"fmt"

	"github.com/opencontainers/go-digest"

	"pier/cluster"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/model"
)

// ErrUploadLost is returned for an upload whose earlier bytes are on a node that has failed.
var ErrUploadLost = errors.New("the node that had this upload has failed; restart the upload with a POST")

// ErrBlobStranded is returned for a manifest if no reachable node has one of its blobs, even after a wait.
var ErrBlobStranded = errors.New("the nodes that have one of the image's blobs can't be reached; " + uploadAgain)

// uploadAgain says how to replace a missing layer. Repeating only the manifest's request doesn't.
const uploadAgain = "push the image again with all its layers, for example with `skopeo copy --all`"

// MissingLayersError refuses a manifest or an index whose layers the client has to upload again. One of its fields is
// set.
type MissingLayersError struct {
	// Lost lists the blobs that belong to the repository, but that no node has.
	Lost []digest.Digest
	// Platform is a listed manifest that a pull-through cache has stored without all its layers.
	Platform digest.Digest
}

func (e *MissingLayersError) Error() string {
	if e.Platform != "" {
		return fmt.Sprintf("the repository lacks layers of the platform %s; %s", e.Platform, uploadAgain)
	}
	return fmt.Sprintf("no node has the image's layer %s; %s", e.Lost[0], uploadAgain)
}

// Digests returns the lost blobs, or else the platform.
func (e *MissingLayersError) Digests() []digest.Digest {
	if e.Platform != "" {
		return []digest.Digest{e.Platform}
	}
	return e.Lost
}

// ErrNoMajority is returned for a push if this node has been without a leader for at least ten seconds.
var ErrNoMajority = errors.New("this node reaches no majority of the cluster: " + model.MajorityRemedy)

// ErrBehind means that this node can reach a majority, but hasn't applied all acknowledged changes yet. A read that
// fails with this error can be forwarded to the leader.
var ErrBehind = cluster.ErrBehind

// BehindError is the concrete type of errors that match ErrBehind. It identifies the leader to forward a read to.
type BehindError = cluster.BehindError

// ElsewhereError means that an upload should go to the node named in Other, because this node's disk can't accept it.
// Err gives the reason. The content of the blob hasn't been read yet, so the request can still be forwarded.
type ElsewhereError struct {
	Other model.NodeID
	Err   error
}

func (e *ElsewhereError) Error() string {
	return fmt.Sprintf("upload the blob to node %s: %v", e.Other, e.Err)
}

// Unwrap returns the error of this node's disk.
func (e *ElsewhereError) Unwrap() error { return e.Err }

// DigestError means that the content of a manifest doesn't match the digest under which it was pushed.
type DigestError struct{ Actual digest.Digest }

func (e *DigestError) Error() string {
	return fmt.Sprintf("the manifest's bytes have the digest %s, which differs from the digest in the URL", e.Actual)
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
	Invalid   Refusal = iota // the request is malformed
	NotFound                 // the request names something that doesn't exist
	Conflict                 // the current state doesn't allow the request
	TooLarge                 // the request exceeds a size limit
	Forbidden                // a rule forbids the request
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

// lookUp runs a query against the local state. If the query finds nothing, the item may have just been pushed through
// another node, so lookUp waits for the latest state and runs the query again. Without a quorum, that wait fails with
// model.ErrUnavailable.
func lookUp[T any](
	ctx context.Context, log *propose.GuardedLog, caller propose.Caller, query func() (T, error),
) (T, error) {
	if err := caller.Permissions.Recheck(); err != nil {
		var zero T
		return zero, err
	}

	found, err := query()
	if !IsUnknown(err) {
		return found, err
	}

	if _, err := log.Wait(ctx, caller, propose.Latest); err != nil {
		return found, err
	}
	return query()
}

// IgnoreUnknown returns nil if IsUnknown is true for err, and otherwise err itself.
func IgnoreUnknown(err error) error {
	if IsUnknown(err) {
		return nil
	}
	return err
}
