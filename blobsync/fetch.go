package blobsync

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/time/rate"

	"pier/blobsync/placement"
	"pier/internal/cache"
	"pier/internal/model"
	"pier/internal/peerstats"
	"pier/internal/wait"
)

const (
	// copyBuffer is the size in bytes of the buffers that blobs are copied through.
	copyBuffer = 256 << 10

	// pushSlots limits the concurrent downloads that waiting pushes have started. Small and large blobs each have this
	// many slots.
	pushSlots = 64

	// A request may start a download only while the total number of running downloads is below one of these limits. Each
	// download needs an open file and a buffer, and continues after its client has disconnected. Pushes have a higher
	// limit, so that pulls can't delay them. The limit is highest for the small blobs of a push, so that they don't
	// wait behind large blobs.
	downloadLimitForPulls      = 256
	downloadLimitForPushes     = 2 * downloadLimitForPulls
	downloadLimitForSmallBlobs = 2 * downloadLimitForPushes

	// smallBlob is the size in bytes up to which a blob counts as small.
	smallBlob = 1 << 20

	// A download of at least largeBlob bytes gets a dedicated connection, unless maxConnections downloads are already
	// running. The limit exists because a peer accepts only so many handshakes at a time.
	largeBlob      = 8 << 20
	maxConnections = 64

	// startPause is how often a waiting request checks whether it may start its download, or should give up on it.
	startPause = 50 * time.Millisecond
)

// fetcher downloads blobs from other nodes, or from a backup or an upstream registry if no node has them. All requests
// for the same digest share one download.
type fetcher struct {
	*cluster
	tailed  *tailedUploads
	limit   *rate.Limiter                       // the replication rate limit, or nil if there is none
	fetched func(*placement.Layout, model.Blob) // called after a blob was stored or taken out of the cache

	received atomic.Int64 // the total number of bytes downloaded
	streams  atomic.Int64 // the number of dedicated connections that remoteReaders have open

	// These semaphores limit the downloads of large and of small blobs that pushes start.
	largeSlots chan struct{}
	smallSlots chan struct{}

	// distrusted maps the digest of each blob that is damaged in Config.Source to the time when it may be read again.
	distrusted sync.Map
	// sourceFailed rate-limits the warnings that Config.Source can't be read.
	sourceFailed rate.Sometimes
	// backupPenalty is active after Config.Source has disappointed a download.
	backupPenalty peerstats.Penalty

	mu        sync.Mutex
	running   context.Context // the context of all downloads, or nil before start and after stop
	work      sync.WaitGroup
	downloads map[digest.Digest]*download
	// interrupted records when large downloads from an upstream failed. The replicated state doesn't list these blobs,
	// so their partial files would otherwise be cleaned up before a client can retry.
	interrupted map[digest.Digest]interruption
	// delivered holds the claims that recent downloads have proven.
	delivered cache.LRU[claim, struct{}]
}

// start allows downloads until ctx ends.
func (f *fetcher) start(ctx context.Context) {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.running = ctx
	f.interrupted = make(map[digest.Digest]interruption)
}

// stop waits for the downloads to end. The context passed to start must have ended.
func (f *fetcher) stop() {
	f.mu.Lock()
	f.running = nil
	f.mu.Unlock()

	f.work.Wait()
}

// fetch downloads a blob unless it is already on this disk, and protects it from cache eviction. As long as data
// arrives, fetch calls onProgress often enough to keep a waiting push from timing out.
func (f *fetcher) fetch(ctx context.Context, b model.Blob, onProgress func()) error {
	if !f.store.Has(b.Digest, b.Size) {
		d, err := f.joinOrStart(b)
		if err != nil {
			return err
		}

		if err := d.wait(ctx, ensureTimeout/10, onProgress); err != nil {
			return err
		}
	}

	if !f.store.Cache.Has(b.Digest) {
		return nil
	}

	err := f.store.Cache.Keep(b.Digest)
	f.fetched(f.layout(), b)

	return err
}

func (f *fetcher) isRunning(d digest.Digest) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.downloads[d] != nil
}

// receiving returns how many bytes each of the running downloads has.
func (f *fetcher) receiving() map[digest.Digest]int64 {
	f.mu.Lock()
	defer f.mu.Unlock()

	sizes := make(map[digest.Digest]int64)
	for d, download := range f.downloads {
		sizes[d] = download.partial.Size()
	}

	return sizes
}

// count returns the number of running downloads.
func (f *fetcher) count() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.downloads)
}

// mayStart reports whether a request may download a blob now: either the blob is already being downloaded, or fewer
// than limit downloads are running.
func (f *fetcher) mayStart(d digest.Digest, limit int) bool {
	return f.isRunning(d) || f.count() < limit
}

// waitToStart waits until mayStart allows the download. It fails only if ctx ends.
func (f *fetcher) waitToStart(ctx context.Context, d digest.Digest, limit int) error {
	return wait.Retry(ctx, startPause, func() bool { return f.mayStart(d, limit) })
}

// waitToPull is waitToStart for a pull. Small blobs have a higher limit, so that they don't wait for large ones.
func (f *fetcher) waitToPull(ctx context.Context, b model.Blob) error {
	limit := downloadLimitForPulls
	if b.Size <= smallBlob {
		limit += limit / 2
	}

	if err := f.waitToStart(ctx, b.Digest, limit); err != nil {
		return err
	}

	// A client that has hung up must not use up that headroom.
	return ctx.Err()
}

// joinOrStart returns the running download of a blob, and starts one if there is none. The caller must release the
// download by calling either its leave or its wait method.
func (f *fetcher) joinOrStart(b model.Blob) (*download, error) {
	claim := f.claimOf(b)
	isCold := f.objectState(b).RelievesHolders()

	f.mu.Lock()
	defer f.mu.Unlock()

	if f.conflicts(claim) {
		return nil, errOtherDownload
	}
	if d := f.downloads[b.Digest]; d != nil && d.join() {
		return d, nil
	}

	ctx := f.running
	if ctx == nil || ctx.Err() != nil {
		return nil, fmt.Errorf("%w: this node is starting or stopping", ErrNoHolder)
	}

	if claim != noClaim && f.interrupted[b.Digest].claim != claim {
		if err := f.store.Partials.Discard(b.Digest); err != nil {
			return nil, err
		}
	}

	partial, err := f.store.Partials.New(b.Digest, b.Size)
	if err != nil {
		return nil, err
	}

	d := &download{blob: b, claim: claim, isCold: isCold, partial: partial, done: make(chan struct{}), users: 1}
	f.downloads[b.Digest] = d
	f.work.Go(func() { f.run(ctx, d) })

	return d, nil
}

// unregister removes a download that has ended with err from the running downloads, so that a new one can start.
func (f *fetcher) unregister(d *download, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	// End must run under the lock, because the next download of this blob resumes from the hash that End saves.
	d.partial.End(err)
	delete(f.downloads, d.blob.Digest)

	worthResuming := err != nil && isUnlinked(d.blob) && d.partial.Size() >= largeBlob
	if worthResuming {
		f.interrupted[d.blob.Digest] = interruption{claim: d.claim, time: time.Now()}
	} else {
		delete(f.interrupted, d.blob.Digest)
	}
}

// dropUnwanted removes the files of unfinished downloads that this node has no reason to complete.
func (f *fetcher) dropUnwanted() {
	// A node that is away or draining will soon hold its blobs again, so it should keep their partial files.
	nodes := f.peers.Nodes()
	for i := range nodes {
		nodes[i].Away = false
		nodes[i].Draining = false
	}

	layout := f.layoutOf(nodes)
	stateUnreadable := len(nodes) == 0

	f.mu.Lock()
	defer f.mu.Unlock()

	maps.DeleteFunc(f.interrupted, func(_ digest.Digest, failure interruption) bool {
		return time.Since(failure.time) > resumeTime
	})

	err := f.store.Partials.Remove(func(d digest.Digest) bool {
		mayHold := stateUnreadable || f.mustKeep(layout, model.Blob{Digest: d})
		return f.needsPartial(d, mayHold)
	})
	if err != nil {
		f.cfg.Logger.Warn("can't remove unfinished downloads", "err", err)
	}
}
