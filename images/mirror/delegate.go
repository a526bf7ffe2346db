package mirror

import (
	"context"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/images/remote"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/oci"
)

// delegateTimeout bounds how long a node waits for another node's download of one blob.
const delegateTimeout = time.Hour

// blobRequest asks another node to download a blob from the upstream, and to link it to a mirrored repository.
type blobRequest struct {
	Repo       oci.Repo      `json:"repo"`
	Digest     digest.Digest `json:"digest"`
	Size       int64         `json:"size"`
	Background bool          `json:"background,omitempty"` // This is set if no client is waiting for the blob.
	SyncStart  uint64        `json:"syncStart,omitempty"`  // See Repository.syncStart.
}

// delegate asks another node to store a blob that doesn't fit on this node's disk. When it returns nil, the local state
// has the blob. It returns disk.ErrNoSpace if no other node answers.
func (r *Repository) delegate(ctx context.Context, b model.Blob) error {
	_, err := share(ctx, &r.m.tasks, r.key("delegate", b.Digest), func(ctx context.Context) (any, error) {
		peer := r.m.peerWithMostSpace(ctx)
		if peer == "" {
			return nil, disk.ErrNoSpace
		}

		request := blobRequest{
			Repo:       r.name,
			Digest:     b.Digest,
			Size:       b.Size,
			Background: remote.IsBackground(ctx),
			SyncStart:  r.syncStart,
		}

		ctx, cancel := context.WithTimeout(ctx, delegateTimeout)
		defer cancel()

		var result resolution
		if err := r.m.rpc().Call(ctx, peer, "blob", request, &result); err != nil {
			r.m.cfg.Logger.Warn("can't delegate the download of a layer", "peer", peer, "digest", b.Digest, "err", err)
			return nil, disk.ErrNoSpace
		}
		if err := result.err(); err != nil {
			return nil, r.explainDownload(b.Digest, err)
		}

		return nil, r.m.cfg.Log.Current(ctx)
	})
	return err
}

// storeForPeer serves a blobRequest. It never delegates the download again.
func (r *Repository) storeForPeer(ctx context.Context, request blobRequest) error {
	r.syncStart = request.SyncStart
	if request.Background {
		ctx = remote.InBackground(ctx)
	}

	if err := r.confirmBlob(ctx, request.Digest); err != nil {
		return err
	}

	b := model.Blob{Digest: request.Digest, Size: request.Size, CopyIn: string(r.name)}
	if _, err := r.prepare(ctx, b); err != nil {
		return err
	}
	return r.fillOnce(ctx, b)
}
