package registry

import (
	"errors"

	"github.com/opencontainers/go-digest"

	"pier/blobsync"
	"pier/fsm"
)

// BlobIndex implements the methods of blobsync.Index that only read the state.
type BlobIndex struct{ *fsm.State }

// Blob returns a blob, or blobsync.ErrUnwanted if no repository has it.
func (x BlobIndex) Blob(d digest.Digest) (blobsync.Blob, error) {
	b, err := x.BlobByDigest(d)
	if errors.Is(err, fsm.ErrBlobUnknown) {
		return blobsync.Blob{}, blobsync.ErrUnwanted
	}
	return SyncBlob(b), err
}

// Blobs is State.Blobs with the type of package blobsync.
func (x BlobIndex) Blobs(after digest.Digest, n int) ([]blobsync.Blob, bool, error) {
	page, more, err := x.State.Blobs(after, n)
	return syncBlobs(page), more, err
}

// Uploads is State.Uploads with the type of package blobsync.
func (x BlobIndex) Uploads(after uint64) ([]blobsync.Blob, uint64, bool) {
	blobs, last, complete := x.State.Uploads(after)
	return syncBlobs(blobs), last, complete
}

// SyncBlob converts a blob of the state to the type of package blobsync.
func SyncBlob(b fsm.Blob) blobsync.Blob {
	return blobsync.Blob{Digest: b.Digest, Size: b.Size, Origin: blobsync.NodeID(b.Origin), Since: b.Since}
}

func syncBlobs(list []fsm.Blob) []blobsync.Blob {
	out := make([]blobsync.Blob, 0, len(list))
	for _, b := range list {
		out = append(out, SyncBlob(b))
	}
	return out
}
