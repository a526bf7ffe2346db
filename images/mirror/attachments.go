package mirror

import (
	"context"

	"github.com/opencontainers/go-digest"

	"pier/images"
	"pier/internal/model"
	"pier/internal/oci"
)

// UpstreamOf returns the upstream of a mirrored repository that exists in this node's state, and nil for any other
// name. Such a repository accepts attachments, although CheckPush refuses it.
func (m *Mirror) UpstreamOf(name oci.Repo) images.Upstream {
	r := m.Repository(name)
	if r == nil || !r.exists || m.CheckPull(name) != nil {
		return nil
	}
	return signatureSource{r}
}

// ReserveQuota sets size bytes aside for a part of an attachment until release is called, because a cache is expected
// to fill its quota. It returns fsm.ErrQuota if too few layers can be evicted, and does nothing for an ordinary
// repository.
func (m *Mirror) ReserveQuota(
	ctx context.Context, name oci.Repo, d digest.Digest, size int64,
) (release func(), err error) {
	r := m.Repository(name)
	if r == nil {
		return func() {}, nil
	}
	return r.reserveBlob(ctx, model.Blob{Digest: d, Size: size})
}
