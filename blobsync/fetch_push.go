package blobsync

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"pier/internal/disk"
	"pier/internal/model"
)

// fetchForPush downloads the blobs of a push that this node lacks, smallest first. It reports replicaConfirmed for
// each blob once the push may count this node's replica. It also reports downloadGrowing while data arrives, and
// diskFull if the disk refuses a blob. The calls of report never overlap.
func (f *fetcher) fetchForPush(ctx context.Context, blobs []model.Blob, report func(ensureResponse)) {
	present, missing := f.counted(blobs)
	for _, d := range present {
		report(confirmReplica(d))
	}

	counts := func(b model.Blob) bool {
		return f.store.HasReplica(b.Digest, b.Size) && f.countsHere(f.layout(), b.Digest)
	}
	f.fetchAndConfirm(ctx, missing, counts, report)
}

// fetchAndConfirm is like fetchForPush, but confirms each stored blob for which counts returns true.
func (f *fetcher) fetchAndConfirm(
	ctx context.Context, missing []model.Blob, counts func(model.Blob) bool, report func(ensureResponse),
) {
	var mu sync.Mutex
	reportSerially := func(response ensureResponse) {
		mu.Lock()
		defer mu.Unlock()
		report(response)
	}

	var work sync.WaitGroup
	defer work.Wait()

	slices.SortFunc(missing, func(a, b model.Blob) int { return cmp.Compare(a.Size, b.Size) })
	for _, b := range missing {
		releaseSlot, err := f.acquirePushSlot(ctx, b)
		if err != nil {
			return
		}

		work.Go(func() {
			err := f.fetch(ctx, b, func() { reportSerially(ensureResponse{kind: downloadGrowing}) })
			releaseSlot()

			if disk.IsRefused(err) {
				reportSerially(ensureResponse{kind: diskFull})
				return
			}

			if err == nil && counts(b) {
				reportSerially(confirmReplica(b.Digest))
			}
		})
	}
}

// acquirePushSlot waits until a push may download a blob. The caller must call release when it stops waiting for the
// download.
func (f *fetcher) acquirePushSlot(ctx context.Context, b model.Blob) (release func(), err error) {
	limit := downloadLimitForPushes
	slots := f.largeSlots
	if b.Size <= smallBlob {
		limit = downloadLimitForSmallBlobs
		slots = f.smallSlots
	}

	// Unlike the slots, this limit also counts downloads that continue after their push has given up.
	if err := f.waitToStart(ctx, b.Digest, limit); err != nil {
		return nil, err
	}

	// Joining a running download needs no slot.
	if f.isRunning(b.Digest) {
		return func() {}, nil
	}

	select {
	case slots <- struct{}{}:
		return func() { <-slots }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
