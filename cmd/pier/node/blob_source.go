package node

import (
	"context"
	"errors"
	"io"

	"github.com/opencontainers/go-digest"

	"pier/api/backup"
	"pier/blobsync"
	"pier/cmd/pier/config"
)

// openBlobSource opens the backup that --blob-source names, or returns nil if the flag isn't set. The node falls back
// to this backup for blobs that no other node has. The backup doesn't have to be reachable yet.
func openBlobSource(cfg config.Config, opts Options) (blobsync.Source, error) {
	if cfg.BlobSource == "" {
		return nil, nil
	}

	options := backup.Options{Identity: cfg.BlobSourceKey, Dial: opts.dialer(), FailFast: true}
	target, err := backup.Open(cfg.BlobSource, options)
	return blobSource{target}, err
}

// blobSource implements blobsync.Source with a backup.
type blobSource struct{ *backup.Target }

// ReadBlob copies a blob from the backup to w. It returns a *blobsync.DamagedError if the backed-up blob is corrupt.
func (s blobSource) ReadBlob(ctx context.Context, d digest.Digest, w io.Writer) error {
	err := s.Target.ReadBlob(ctx, d, w)
	if errors.Is(err, backup.ErrDamaged) {
		return &blobsync.DamagedError{Digest: d}
	}
	return err
}
