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
	"pier/internal/wait"
)

// Source provides blobs from outside the cluster, usually from a backup. A node falls back to it when no reachable node
// has a blob.
type Source interface {
	// ReadBlob writes a blob to w, and leaves it to the caller to verify the digest. It returns fs.ErrNotExist if the
	// source lacks the blob, and may return a *DamagedError if the blob is damaged there. Any other error means that
	// the source can't be read.
	ReadBlob(ctx context.Context, d digest.Digest, w io.Writer) error
}

const (
	// distrustTime is how long a node stops asking the Source for a blob that turned out to be damaged there.
	distrustTime = time.Hour

	// sourceTimeout limits how long Sync.Reachable waits for a blob from the Source.
	sourceTimeout = 3 * time.Second
)

// receiveFromSource downloads the rest of a blob from Config.Source.
func (f *fetcher) receiveFromSource(ctx context.Context, d *download) error {
	ctx, idle := wait.WithStallTimer(ctx, idleTimeout, errIdle)
	defer idle.Close()

	w := &sourceWriter{ctx: ctx, fetches: f, download: d, skip: d.partial.Size(), idle: idle}
	err := f.cfg.Source.ReadBlob(ctx, d.blob.Digest, w)

	size := d.partial.Size()
	switch {
	case size == d.blob.Size:
		return nil
	case errors.Is(err, fs.ErrNotExist):
		return errNotHeld
	case err == nil || isDamaged(err):
		f.distrustSource(d.blob)
		return fmt.Errorf("the blob is damaged in the blob source: read only %d of %d bytes", size, d.blob.Size)
	}

	f.sourceFailed.Do(func() {
		f.cfg.Logger.Warn("can't read the blob source", "digest", d.blob.Digest, "err", err)
	})

	return errors.Join(err, context.Cause(ctx))
}

// sourceWriter appends the data that a Source sends to a download. Its idle timeout counts only the time spent waiting
// for the Source.
type sourceWriter struct {
	ctx      context.Context
	fetches  *fetcher
	download *download
	skip     int64 // how many leading bytes to discard, because the download already has them
	idle     *wait.StallTimer
}

func (w *sourceWriter) Write(p []byte) (int, error) {
	w.idle.Pause()
	defer w.idle.Restart()

	skipped := min(w.skip, int64(len(p)))
	w.skip -= skipped

	for chunk := range slices.Chunk(p[skipped:], copyBuffer) {
		if err := w.fetches.add(w.ctx, w.download, chunk); err != nil {
			return 0, err
		}
	}

	return len(p), nil
}

func (f *fetcher) distrustSource(b model.Blob) {
	f.cfg.Logger.Error("a blob is damaged in the blob source", "digest", b.Digest)
	f.distrusted.Store(b.Digest, time.Now().Add(distrustTime))
}

// usesSource reports whether a Source is configured, and the blob hasn't recently been found to be damaged there.
func (f *fetcher) usesSource(d digest.Digest) bool {
	if f.cfg.Source == nil {
		return false
	}

	until, damaged := f.distrusted.Load(d)
	return !damaged || time.Now().After(until.(time.Time))
}

// unavailable returns the digests of the blobs that are certainly not on this disk, in the bucket or in the Source. A
// Source that can't be read is assumed to have every blob.
func (f *fetcher) unavailable(ctx context.Context, blobs []model.Blob) []digest.Digest {
	return digestsOf(blobs, func(b model.Blob) bool {
		// A blob that garbage collection has set aside may still be restored.
		if f.store.Has(b.Digest, b.Size) || f.store.Aside.Has(b.Digest) {
			return false
		}

		object := f.objectState(b)
		isUntried := object.Status == model.ObjectSuspect && (!object.Healthy || f.isRunning(b.Digest))
		if object.IsStored() || isUntried {
			return false
		}

		if !f.usesSource(b.Digest) {
			return true
		}

		err := f.cfg.Source.ReadBlob(ctx, b.Digest, refusingWriter{})
		return errors.Is(err, fs.ErrNotExist)
	})
}

// refusingWriter fails every write. It lets a caller find out whether a Source has a blob without reading all of it.
type refusingWriter struct{}

func (refusingWriter) Write([]byte) (int, error) { return 0, io.ErrClosedPipe }
