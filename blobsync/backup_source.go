package blobsync

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// Source has blobs outside the cluster, such as a backup. A node reads it when no reachable node has a blob.
type Source interface {
	// ReadBlob writes a blob to w. The caller checks the digest. ReadBlob returns fs.ErrNotExist if the source lacks
	// the blob. It may return a *DamagedError if the blob is damaged there. Any other error means that the source can't
	// be read.
	ReadBlob(ctx context.Context, d digest.Digest, w io.Writer) error
}

const (
	// sourceID stands for the source among the nodes to download from. No node has such an ID.
	sourceID model.NodeID = "blob-source"
	// distrustTime is how long the source isn't asked again for a blob that is damaged there.
	distrustTime = time.Hour
	// sourceTimeout bounds how long Reachable waits for a blob from the source.
	sourceTimeout = 3 * time.Second
)

// receiveFromSource downloads the rest of a blob from the source.
func (f *fetcher) receiveFromSource(ctx context.Context, d *download) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	w := &sourceWriter{ctx: ctx, fetches: f, download: d, skip: d.partial.Size()}
	w.idle = time.AfterFunc(idleTimeout, func() { cancel(errIdle) })
	defer w.idle.Stop()
	err := f.cfg.Source.ReadBlob(ctx, d.blob.Digest, w)
	size := d.partial.Size()
	switch {
	case size == d.blob.Size:
		return nil
	case errors.Is(err, fs.ErrNotExist):
		return errNotHeld
	case err == nil || isDamaged(err):
		f.distrustSource(d.blob)
		return fmt.Errorf("the blob is damaged after %d of %d bytes", size, d.blob.Size)
	}
	f.sourceFailed.Do(func() { f.cfg.Logger.Warn("can't read the blob source", "digest", d.blob.Digest, "err", err) })
	return errors.Join(err, context.Cause(ctx))
}

// sourceWriter adds what the source sends to a download. Its idle timeout counts only the time spent waiting for the
// source.
type sourceWriter struct {
	ctx      context.Context // of the read
	fetches  *fetcher
	download *download
	skip     int64 // bytes at the beginning that the download has already
	idle     *time.Timer
}

func (w *sourceWriter) Write(p []byte) (int, error) {
	w.idle.Stop()
	defer w.idle.Reset(idleTimeout)
	known := min(w.skip, int64(len(p)))
	w.skip -= known
	for part := range slices.Chunk(p[known:], copyBuffer) {
		if err := w.fetches.add(w.ctx, w.download, part); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}

func (f *fetcher) distrustSource(b model.Blob) {
	f.cfg.Logger.Error("a blob is damaged in the blob source", "digest", b.Digest)
	f.distrusted.Store(b.Digest, time.Now().Add(distrustTime))
}

// usesSource reports whether there is a source, and its copy of the blob isn't known to be damaged.
func (f *fetcher) usesSource(d digest.Digest) bool {
	until, damaged := f.distrusted.Load(d)
	return f.cfg.Source != nil && (!damaged || time.Now().After(until.(time.Time)))
}

// unavailable returns those of the blobs that neither this disk nor the source has. It leaves out blobs that were set
// aside, since they may be put back. If the source can't be read, it assumes that the source has the blob.
func (f *fetcher) unavailable(ctx context.Context, blobs []model.Blob) []digest.Digest {
	return digestsOf(blobs, func(b model.Blob) bool {
		return !f.store.Has(b.Digest, b.Size) && !f.store.Aside.Has(b.Digest) && (!f.usesSource(b.Digest) ||
			errors.Is(f.cfg.Source.ReadBlob(ctx, b.Digest, refusingWriter{}), fs.ErrNotExist))
	})
}

// refusingWriter ends ReadBlob at the first byte, which shows that the source has the blob.
type refusingWriter struct{}

func (refusingWriter) Write([]byte) (int, error) { return 0, io.ErrClosedPipe }
