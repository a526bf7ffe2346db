package apierr

import (
	"context"
	"errors"
	"maps"

	"pier/cluster"
	"pier/images"
	"pier/images/remote"
	"pier/internal/disk"
)

// NoteQuorum returns the response with the detail no_quorum if err, the error behind it, is due to the lack of a
// quorum. Otherwise it returns the response unchanged. The code stays Unavailable, because scripts rely on it.
//
// A lost quorum makes requests fail in many ways, such as with a timeout or with too few replicas. While the node has
// no leader, any such error therefore counts, unless it names another cause. isLeaderless may be nil.
func (e *Error) NoteQuorum(err error, isLeaderless func() bool) *Error {
	if e.Code != Unavailable || hasOtherCause(err) {
		return e
	}

	namesQuorum := errors.Is(err, cluster.ErrNoQuorum) || errors.Is(err, images.ErrNoMajority)
	lacksQuorum := namesQuorum || (isLeaderless != nil && isLeaderless())
	if !lacksQuorum {
		return e
	}

	noted := *e
	detail := map[string]any{"no_quorum": true}
	if others, ok := e.Detail.(map[string]any); ok {
		maps.Copy(detail, others)
	}
	noted.Detail = detail
	return &noted
}

// hasOtherCause reports whether an error blames an upstream or this node itself, which a quorum wouldn't repair.
func hasOtherCause(err error) bool {
	_, isRemote := errors.AsType[*remote.Error](err)
	isLocal := errors.Is(err, cluster.ErrBehind) || errors.Is(err, cluster.ErrNotMember) || disk.IsRefused(err)
	isStopping := errors.Is(err, context.Canceled)

	return isRemote || isLocal || isStopping
}
