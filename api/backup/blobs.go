package backup

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"pier/fsm"
	"pier/internal/blobbatch"
	"pier/internal/model"
)

const (
	// batchBlobs is the number of small blobs in one request. Its URL stays below the 8 KiB that proxies accept.
	batchBlobs = 56
	// reportInterval is how many blobs a backup examines between two reports of its progress if it copies none.
	reportInterval = 1024
)

// copyBlobs adds all blobs of the state to the backup, and downloads those that the target lacks.
func (r *run) copyBlobs(ctx context.Context, from Source, state *fsm.State, progress Progress) error {
	counts, err := state.Counts()
	if err != nil {
		return err
	}

	var done atomic.Int64
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(r.concurrency)

	download := func(blobs ...model.Blob) {
		group.Go(func() error {
			fetched := r.fetchBatch(ctx, from, blobs)
			for _, blob := range blobs {
				if err := r.copyBlob(ctx, from, state, blob, fetched); err != nil {
					return fmt.Errorf("copy %s: %w", blob.Digest, err)
				}
				progress(done.Add(blob.Size), counts.Bytes)
			}
			return nil
		})
	}

	var batch []model.Blob
	kept := 0

	for blob, err := range state.BlobsOutsideBucket("") {
		canceledErr := ctx.Err()
		if err := cmp.Or(err, canceledErr); err != nil {
			// Report the failed copy that canceled the context, if there is one.
			copyErr := group.Wait()
			return cmp.Or(copyErr, err)
		}

		switch {
		case r.keep(blob.Digest, blob.Size):
			done.Add(blob.Size)
			if kept%reportInterval == 0 {
				progress(done.Load(), counts.Bytes)
			}
			kept++
		case blob.Size > blobbatch.MaxBlobSize:
			download(blob)
		default:
			batch = append(batch, blob)
		}

		if len(batch) == batchBlobs {
			download(batch...)
			batch = nil
		}
	}

	download(batch...)
	return group.Wait()
}

// fetchBatch downloads as many of the blobs as it can in one request. It reports no error, because copyBlob requests
// the remaining blobs one by one.
func (r *run) fetchBatch(ctx context.Context, from Source, blobs []model.Blob) map[digest.Digest][]byte {
	if len(blobs) < 2 {
		return nil
	}

	digests := make([]digest.Digest, len(blobs))
	for i, blob := range blobs {
		digests[i] = blob.Digest
	}

	fetched, _ := from.ReadBlobs(ctx, digests)
	return fetched
}

// copyBlob adds one of the cluster's blobs to the backup, and downloads it unless it is in fetched. If no node has the
// blob, the backup continues without it.
func (r *run) copyBlob(
	ctx context.Context, from Source, state *fsm.State, blob model.Blob, fetched map[digest.Digest][]byte,
) error {
	if r.snapshot != nil {
		return r.copyOrLeaveOut(ctx, state, blob)
	}

	open := func() (io.ReadCloser, error) {
		if content, ok := fetched[blob.Digest]; ok {
			return io.NopCloser(bytes.NewReader(content)), ctx.Err()
		}

		return from.OpenBlob(ctx, blob.Digest)
	}

	// A node breaks a response off when it finds damage. The next request gets another copy, or learns that there is none.
	err := r.retries.do(ctx, func() error { return r.store(ctx, blob.Digest, blob.Size, open) })
	if isUnknownBlob(err) {
		return r.leaveOut(state, blob.Digest)
	}

	return err
}
