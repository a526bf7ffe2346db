package mirror

import (
	"context"
	"io"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync"
	"pier/images/inspect"
	"pier/internal/oci"
)

// timeOfNewTag returns the push time to record for a newly synced tag: the creation time of its image, but no earlier
// than notBefore. If the creation time is unknown, it returns the zero time, which stands for now.
func (r *Repository) timeOfNewTag(ctx context.Context, m parsedManifest, notBefore time.Time) time.Time {
	source := inspect.Source{
		Manifest: func(ctx context.Context, d digest.Digest) (oci.Parsed, error) {
			child, err := r.load(ctx, d)
			return r.keepOnePlatform(child.Parsed), err
		},
		Blob: func(ctx context.Context, d digest.Digest) (io.ReadCloser, error) {
			blob, _, err := r.fetchBlob(ctx, d)
			if err != nil {
				return nil, err
			}
			return r.m.cfg.Images.Blobs.Open(ctx, blob, blobsync.WantWhole(blob))
		},
	}

	created := inspect.Created(ctx, source, r.keepOnePlatform(m.Parsed))
	if created.IsZero() || created.After(notBefore) {
		return created
	}
	return notBefore
}

// keepOnePlatform reduces an index to the entry from which to read the creation time. It prefers an image that is
// already stored, so that no other platform is downloaded just for its date.
func (r *Repository) keepOnePlatform(m oci.Parsed) oci.Parsed {
	if len(m.Manifests) == 0 {
		return m
	}

	stored := slices.IndexFunc(m.Manifests, func(d oci.Descriptor) bool {
		return r.isComplete(d.Digest)
	})
	m.Manifests = []oci.Descriptor{m.Manifests[max(stored, 0)]}
	return m
}
