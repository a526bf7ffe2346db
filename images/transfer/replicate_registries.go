package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/opencontainers/go-digest"

	"pier/images/remote"
	"pier/internal/model"
)

// replicaSource is a clusterSource whose reads don't count as pulls. Otherwise a regular replication would keep every
// image from being retired. Unlike the source of an export, it lists no untagged images.
type replicaSource struct {
	clusterSource
	cluster LiveCluster
}

func (s replicaSource) Manifest(ctx context.Context, repo, reference string) (string, []byte, error) {
	mediaType, body, err := s.cluster.ReadManifest(ctx, repo, digest.Digest(reference))
	return mediaType, body, classifyPull(err)
}

// refresh returns the current state of a tag, which may have been listed hours ago. It returns ErrSkipTag if the tag
// has been deleted since.
func (s replicaSource) refresh(ctx context.Context, repo string, listed Image) (Image, error) {
	d, err := s.cluster.ResolveTag(ctx, repo, listed.Tag)

	switch {
	case statusOf(err) == http.StatusNotFound:
		return Image{}, ErrSkipTag
	case err != nil:
		return Image{}, classifyPull(err)
	case d != listed.Digest:
		return Image{Tag: listed.Tag, Digest: d}, nil
	}
	return listed, nil
}

// standsAlone reports whether a tag such as sha256-….sig belongs to no other image of its repository. That is so for
// the signatures that COSIGN_REPOSITORY keeps apart, and for an image that is tagged with a digest. The attachments of
// an untagged or unsigned image stay behind with it.
func (s replicaSource) standsAlone(ctx context.Context, r *repository, image Image) bool {
	if image.Digest == image.subject() {
		return true
	}

	_, _, err := s.cluster.ScanManifest(ctx, r.name, image.subject())
	status := statusOf(err)
	if err != nil && status != http.StatusNotFound && status != http.StatusForbidden {
		r.finish(ctx, Outcome{Name: image.nameIn(r.displayName()), Err: classifyPull(err)})
	}
	return status == http.StatusNotFound
}

// registryDestination is the blobStore of a Replicator. Its errors have passed convertPushError.
type registryDestination struct{ pusher *remote.Pusher }

func (d registryDestination) resolve(ctx context.Context, repo, reference string) (digest.Digest, error) {
	found, err := d.pusher.Resolve(ctx, repo, reference)
	return found, convertPushError(err)
}

func (d registryDestination) HasBlob(ctx context.Context, repo string, blob digest.Digest) (bool, error) {
	has, err := d.pusher.HasBlob(ctx, repo, blob)
	return has, convertPushError(err)
}

func (d registryDestination) MountBlob(ctx context.Context, repo, from string, blob digest.Digest) (bool, error) {
	mounted, err := d.pusher.MountBlob(ctx, repo, from, blob)
	return mounted, convertPushError(err)
}

func (d registryDestination) PushBlob(
	ctx context.Context, repo string, b model.Blob, open func() (io.ReadCloser, error),
) error {
	return convertPushError(d.pusher.PushBlob(ctx, repo, b, open))
}

// convertPushError turns an error from a remote.Pusher into a pushError. It ends the transfer if the whole registry
// fails.
func convertPushError(err error) error {
	failure, ok := errors.AsType[*remote.Error](err)

	switch {
	case !ok:
		return err
	case !failure.WholeRegistry:
		return pushError{failure}
	case failure.Status == http.StatusUnauthorized:
		return fatalError{fmt.Errorf("%w; check --user and the password", pushError{failure})}
	}
	return fatalError{pushError{failure}}
}

// pushError is a failure of the registry that a Replicator pushes to. It hides the *remote.Error, which the rest of the
// package would blame on the source.
type pushError struct{ cause *remote.Error }

func (e pushError) Error() string   { return e.cause.Upstream + ": " + e.cause.Reason }
func (e pushError) StatusCode() int { return e.cause.Status }

// Is makes an outage match model.ErrUnavailable, so that the next image with the same layer tries again.
func (e pushError) Is(target error) bool { return e.cause.Outage && target == model.ErrUnavailable }

func isPushError(err error) bool {
	_, ok := errors.AsType[pushError](err)
	return ok
}
