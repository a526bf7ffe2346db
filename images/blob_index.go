package images

import (
	"context"
	"errors"

	"github.com/opencontainers/go-digest"

	"pier/blobsync"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/model"
)

// BlobIndex implements blobsync.Index: it tells package blobsync which blobs the images need.
type BlobIndex struct {
	*fsm.State
	propose.Log
}

// Blob looks up a blob by its digest. It returns blobsync.ErrUnwanted if no repository contains the blob.
func (x BlobIndex) Blob(d digest.Digest) (model.Blob, error) {
	b, err := x.BlobByDigest(d)
	if errors.Is(err, fsm.ErrBlobUnknown) {
		return b, blobsync.ErrUnwanted
	}
	return b, err
}

// Drop unlinks a lost blob from every repository in which no manifest references it. If a manifest still references the
// blob, the link stays and the returned error includes an *fsm.ReferencedError. This applies to mirrored repositories
// too, because a node that rejoins later may bring the blob back.
func (x BlobIndex) Drop(ctx context.Context, blob model.Blob) error {
	if err := x.WaitChecked(ctx); err != nil {
		return err
	}

	reasons, err := x.Why(blob.Digest)
	errs := []error{err}

	for _, reason := range reasons {
		switch {
		case len(reason.Path) > 0:
			errs = append(errs, &fsm.ReferencedError{Manifests: reason.Path[:1]})
		case len(reason.Tags) == 0:
			_, err := x.Propose(ctx, fsm.DeleteBlob{Repo: reason.Repo, Digest: blob.Digest, Since: blob.Since})
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
