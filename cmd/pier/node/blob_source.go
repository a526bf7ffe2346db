package node

import (
	"context"
	"errors"
	"io"

	"github.com/opencontainers/go-digest"

	"pier/blobsync"
	"pier/cmd/pier/backup"
	"pier/cmd/pier/config"
)

// openBlobSource returns the backup of the setting blob-source, or nil. The backup needn't be reachable yet.
func openBlobSource(cfg config.Config, opts Options) (blobsync.Source, error) {
	if cfg.BlobSource == "" {
		return nil, nil
	}
	saved, err := backup.Open(cfg.BlobSource, backup.Options{Identity: cfg.BlobSourceKey, Dial: opts.dialer()})
	return blobSource{saved}, err
}

// blobSource implements blobsync.Source with a backup.
type blobSource struct{ *backup.Target }

func (s blobSource) ReadBlob(ctx context.Context, d digest.Digest, w io.Writer) error {
	err := s.Target.ReadBlob(ctx, d, w)
	if errors.Is(err, backup.ErrDamaged) {
		return &blobsync.DamagedError{Digest: d}
	}
	return err
}
