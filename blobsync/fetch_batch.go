package blobsync

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/placement"
	"pier/internal/blobbatch"
	"pier/internal/model"
)

// A node with a backlog copies small blobs in batches. A batch is only a shortcut: any blob that it doesn't deliver is
// then downloaded on its own, and that download deals with full disks, damaged files and backups.

const (
	// minBatchBacklog is how many blobs must be waiting for their first attempt before a node uses batches.
	minBatchBacklog = 16

	// maxBatchBytes is the total size at which a batch takes no more blobs.
	maxBatchBytes = 2 << 20

	// maxBatchSuppliers is how many peers are asked for a blob in a batch.
	maxBatchSuppliers = 3

	// fileOverhead is the disk space in bytes that a file is assumed to need beyond its size.
	fileOverhead = 4 << 10
)

// fitsBatch reports whether a blob may be copied in a batch. New uploads may not, because a push is likely to start
// their download at the same time.
func (p *pending) fitsBatch() bool {
	return p.isUntried() && !p.batched && !p.isArriving() && p.blob.Size <= blobbatch.MaxBlobSize
}

// popBatch returns a batch of first and the blobs that follow it in the queue, or nil if first needs its own download.
func (m *missingBlobs) popBatch(first *pending) []*pending {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.untried < minBatchBacklog || !first.fitsBatch() {
		return nil
	}

	batch := []*pending{first}
	size := first.blob.Size

	for len(batch) < blobbatch.MaxBlobs && size < maxBatchBytes {
		if len(m.queue) == 0 || !m.queue[0].fitsBatch() {
			break
		}

		p := m.popLocked()
		batch = append(batch, p)
		size += p.blob.Size
	}

	return batch
}

// fetchBatch copies a batch of missing blobs, and queues those that didn't arrive for their own download.
func (m *missingBlobs) fetchBatch(ctx context.Context, batch []*pending) {
	blobs := make([]model.Blob, len(batch))
	for i, p := range batch {
		blobs[i] = p.blob
	}

	stored := m.fetches.copyBatch(ctx, blobs)
	layout := m.layout() // The nodes may have changed during the download.

	for _, p := range batch {
		d := p.blob.Digest
		if stored[d] {
			m.store.Sync(d)
			m.fetches.fetched(layout, p.blob)
		}

		m.finishBatched(p, stored[d] && !m.store.Cache.Has(d))
	}
}

func (m *missingBlobs) finishBatched(p *pending, arrived bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	// Look for the file under the lock, because it may have been quarantined a moment ago.
	if _, err := m.store.Stat(p.blob.Digest); arrived && err == nil {
		delete(m.all, p.blob.Digest)
		return
	}

	p.batched = true
	m.push(p)
}

// copyBatch requests small blobs from their suppliers, and returns the set of those that it has stored.
func (f *fetcher) copyBatch(ctx context.Context, blobs []model.Blob) map[digest.Digest]bool {
	var space int64
	for _, b := range blobs {
		space += b.Size + fileOverhead
	}

	layout := f.layout()
	if !f.hasSpaceFor(layout, space) {
		return nil
	}

	blobs = filterBlobs(blobs, func(b model.Blob) bool { return f.takesWithoutDownload(layout, b) })
	stored := make(map[digest.Digest]bool, len(blobs))

	for attempt := range maxBatchSuppliers {
		for id, digests := range f.groupBySupplier(layout, blobs, attempt) {
			if err := f.receiveBatch(ctx, id, digests, stored); err != nil {
				f.cfg.Logger.Debug("can't download a batch of blobs", "peer", id, "err", err)
				return stored
			}
		}

		blobs = filterBlobs(blobs, func(b model.Blob) bool { return !stored[b.Digest] })
	}

	return stored
}

// hasSpaceFor reports whether this node has space for n more bytes of replicas.
func (f *fetcher) hasSpaceFor(layout *placement.Layout, n int64) bool {
	return !f.lacksSpace(layout, n) && f.store.Accepts(n) == nil
}

// takesWithoutDownload reports whether this node may store a small blob directly, instead of through a download.
func (f *fetcher) takesWithoutDownload(layout *placement.Layout, b model.Blob) bool {
	return f.mustKeep(layout, b) && !f.store.Cache.Has(b.Digest) && !f.isRunning(b.Digest)
}

// groupBySupplier returns the blobs to request from each peer in an attempt, which is counted from 0.
func (f *fetcher) groupBySupplier(
	layout *placement.Layout, blobs []model.Blob, attempt int,
) map[model.NodeID][]digest.Digest {
	requests := make(map[model.NodeID][]digest.Digest)

	for _, b := range blobs {
		suppliers := f.suppliers(layout, b)
		if attempt >= len(suppliers) || suppliers[attempt].kind != peerSupplier {
			continue
		}

		// A neighbor that lacks the blob can relay it to a single download, so that it enters the zone only once.
		leavesZone := suppliers[0].near && !suppliers[attempt].near

		peer := layout.Node(suppliers[attempt].id)
		if peer.Up && f.isPreferred(layout, peer.ID) && !leavesZone {
			requests[peer.ID] = append(requests[peer.ID], b.Digest)
		}
	}

	return requests
}

// receiveBatch downloads blobs from a peer in one request, and adds those that it has stored to the set.
func (f *fetcher) receiveBatch(
	ctx context.Context, id model.NodeID, digests []digest.Digest, stored map[digest.Digest]bool,
) error {
	body, err := f.requestBatch(ctx, id, digests)
	if err != nil {
		return err
	}
	defer func() { _ = body.Close() }()

	return blobbatch.ReadResponse(body, digests, func(i int, content []byte) error {
		if err := f.throttle(ctx, len(content)); err != nil {
			return err
		}

		// A blob that was purged in the meantime must not come back.
		d := digests[i]
		if _, err := f.index.Blob(d); errors.Is(err, ErrUnwanted) {
			return nil
		}

		err := f.store.AddVerified(d, content)
		if errors.Is(err, fs.ErrExist) {
			return nil
		}

		stored[d] = err == nil
		return err
	})
}

// requestBatch asks a peer for blobs, and returns the response body, which the caller must close.
func (f *fetcher) requestBatch(ctx context.Context, id model.NodeID, digests []digest.Digest) (*peerReader, error) {
	r := f.newPeerReader(ctx, supplier{id: id})
	url := fmt.Sprintf("http://%s/blobs/batch", id)
	body := bytes.NewReader(blobbatch.EncodeRequest(digests))

	req, err := http.NewRequestWithContext(r.ctx, http.MethodPost, url, body)
	if err != nil {
		r.stop()
		return nil, err
	}

	resp, err := f.peers.Transport().RoundTrip(req)
	r.timer.Stop()
	if err != nil {
		f.cfg.PeerStats.Avoid(id)
		r.stop()
		return nil, r.cause(err)
	}

	r.body = resp.Body
	if resp.StatusCode != http.StatusOK {
		return nil, errors.Join(fmt.Errorf("node %s responded with %s", id, resp.Status), r.Close())
	}

	return r, nil
}

// serveBatch sends those of the requested small blobs that are on this disk. Only the receiver verifies them. It
// requests a damaged blob again on its own, which makes this node quarantine the file.
func (s server) serveBatch(w http.ResponseWriter, r *http.Request) {
	digests, err := blobbatch.ReadRequest(r.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	// The extra byte reveals a blob that is too large.
	buf := make([]byte, blobbatch.MaxBlobSize+1)

	w.Header().Set("Content-Type", "application/octet-stream")
	_ = blobbatch.WriteResponse(w, digests, func(d digest.Digest) ([]byte, bool) {
		content, ok := s.store.ReadUnverified(d, buf)
		s.served.Add(int64(len(content)))
		return content, ok
	})
}
