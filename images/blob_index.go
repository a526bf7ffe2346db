package images

import (
	"context"
	"errors"

	"github.com/opencontainers/go-digest"

	"pier/blobsync"
	"pier/fsm"
	"pier/internal/model"
)

// BlobIndex implements blobsync.Index: it tells package blobsync which blobs the images need.
type BlobIndex struct {
	*fsm.State
	Log
}

// Blob returns a blob, or blobsync.ErrUnwanted if no repository has it.
func (x BlobIndex) Blob(d digest.Digest) (model.Blob, error) {
	b, err := x.BlobByDigest(d)
	if errors.Is(err, fsm.ErrBlobUnknown) {
		return b, blobsync.ErrUnwanted
	}
	return b, err
}

// Drop unlinks a lost blob from the repositories where no manifest references it. For the others it returns an
// *fsm.ReferencedError. That includes mirrored repositories: a node that rejoins later may bring the blob back.
func (x BlobIndex) Drop(ctx context.Context, b model.Blob) error {
	reasons, err := x.Why(b.Digest)
	for _, r := range reasons {
		if len(r.Path) > 0 {
			err = errors.Join(err, &fsm.ReferencedError{Manifests: r.Path[:1]})
		} else if len(r.Tags) == 0 {
			_, failed := x.Propose(ctx, fsm.DeleteBlob{Repo: r.Repo, Digest: b.Digest, Since: b.Since})
			err = errors.Join(err, failed)
		}
	}
	return err
}
