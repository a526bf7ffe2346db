package blobsync

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/time/rate"

	"pier/blobsync/placement"
	"pier/blobsync/store"
	"pier/internal/cache"
	"pier/internal/disk"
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

// download is the transfer of one blob to this node. Its file is reference-counted, and stays open until the transfer
// has ended and the last user has left.
type download struct {
	blob    model.Blob
	claim   claim
	isCold  bool // whether the bucket has relieved the holders, so that peers may only be relaying its bytes
	partial *store.Partial
	done    chan struct{}
	err     error // the download's result, set before done is closed

	supplier atomic.Pointer[supplier] // the supplier that was asked last, or nil before the first one

	mu    sync.Mutex
	users int
	ended bool
}

// join keeps the download's file open until leave is called. It returns false if the file is already closed.
func (d *download) join() bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.ended && d.users == 0 {
		return false
	}

	d.users++
	return true
}

// leave releases the reference that join acquired.
func (d *download) leave() {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.users--
	d.closeUnused()
}

// end publishes the result of the download to the goroutines that wait for it.
func (d *download) end(err error) {
	d.err = err
	close(d.done)

	d.mu.Lock()
	defer d.mu.Unlock()

	d.ended = true
	d.closeUnused()
}

// closeUnused closes the file once the download has ended and has no users. The caller must hold d.mu.
func (d *download) closeUnused() {
	if d.ended && d.users == 0 {
		_ = d.partial.Close()
	}
}

// isRelayed reports whether the download may show the speed of an upstream or the bucket, and not that of a peer.
func (d *download) isRelayed() bool { return isUnlinked(d.blob) || d.isCold }

// remaining returns the number of bytes that have yet to be downloaded.
func (d *download) remaining() int64 { return d.blob.Size - d.partial.Size() }

// wait waits for the download's result, and then releases the caller's reference. It calls onProgress after each
// interval in which data arrived.
func (d *download) wait(ctx context.Context, interval time.Duration, onProgress func()) error {
	defer d.leave()

	ticker := time.NewTicker(interval)
	defer ticker.Stop()

	lastSize := d.partial.Size()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-d.done:
			return d.err
		case <-ticker.C:
		}

		if size := d.partial.Size(); size > lastSize {
			lastSize = size
			onProgress()
		}
	}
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

// run downloads a blob, stores it, and publishes the result.
func (f *fetcher) run(ctx context.Context, d *download) {
	senders, err := f.receive(ctx, f.layout(), d)
	if err != nil {
		// If the disk has lost the data received so far, that is the more important error.
		if lostErr := d.partial.Flush(); lostErr != nil {
			err = lostErr
		}
		f.fail(ctx, d, senders, err)
		return
	}

	// The nodes may have changed during the download.
	layout := f.layout()
	if err := f.finish(layout, d); err != nil {
		f.fail(ctx, d, senders, err)
		return
	}

	f.noteDelivery(d.claim)
	f.unregister(d, nil)
	d.end(nil)
	f.fetched(layout, d.blob)
}

// fail ends a download with an error. senders are the suppliers that contributed data to it.
func (f *fetcher) fail(ctx context.Context, d *download, senders []supplier, err error) {
	fromUpstream := isUnlinked(d.blob)

	// Peers aren't to blame for damage if they have only relayed what an upstream sent.
	if isDamaged(err) && !fromUpstream {
		f.penalizeSenders(ctx, d, senders)
	}

	// A short response may be the upstream's error page. Resuming after it would break the next client's pull.
	// The part of a cold blob would only take space from the cache.
	if (fromUpstream && d.partial.Size() < largeBlob) || (d.isCold && disk.IsRefused(err)) {
		d.partial.Discard()
	}

	f.unregister(d, err)
	d.end(err)

	if ctx.Err() == nil {
		f.cfg.Logger.Debug("can't download a blob", "digest", d.blob.Digest, "err", err)
	}
}

// penalizeSenders makes later downloads avoid the suppliers that contributed to a download with the wrong digest.
func (f *fetcher) penalizeSenders(ctx context.Context, d *download, senders []supplier) {
	for _, src := range senders {
		f.cfg.Logger.Warn("a downloaded blob doesn't match its digest", "digest", d.blob.Digest, "peer", src.name())
		f.avoid(src)

		if src.kind == bucketSupplier {
			f.cfg.Bucket.Suspect(ctx, d.blob.Digest)
		}
	}

	// The backup is known to be damaged only if every byte came from it.
	allFromSource := d.partial.Found() == 0 && len(senders) == 1 && senders[0].kind == backupSupplier
	if allFromSource {
		f.distrustSource(d.blob)
	}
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

// finish verifies and stores a complete download. A blob that this node shouldn't hold is marked as cached. The
// exception is a new blob from an upstream, which other nodes may be about to replicate from this one.
func (f *fetcher) finish(layout *placement.Layout, d *download) error {
	b := d.blob
	if isUnlinked(b) || f.mustKeep(layout, b) {
		return d.partial.Finish()
	}

	// If the cache marker can't be written, the blob becomes a surplus replica, and is released to the cache later.
	_ = f.store.Cache.Expect(b.Digest, b.Size)

	if err := d.partial.Finish(); err != nil {
		// Remove the marker again. If that fails, it is cleaned up at the next startup.
		_ = f.store.Cache.Keep(b.Digest)
		return err
	}

	return nil
}

// receive completes a download's file, reusing any data that is already on this disk. It returns the suppliers that
// sent data, even if it fails.
func (f *fetcher) receive(ctx context.Context, layout *placement.Layout, d *download) ([]supplier, error) {
	if d.claim == noClaim {
		f.tailed.continueDownload(ctx, d)
	}
	if err := d.partial.Resume(ctx); err != nil {
		return nil, err
	}

	remaining := d.remaining()
	if remaining == 0 {
		return nil, nil
	}

	if !isUnlinked(d.blob) && f.lacksSpace(layout, remaining) {
		return nil, disk.ErrNoSpace
	}
	if err := f.store.Accepts(remaining); err != nil {
		return nil, err
	}

	return f.trySuppliers(ctx, layout, d)
}

// trySuppliers asks one supplier after another for the rest of a blob, until the download is complete. It returns the
// suppliers that sent data, even if it fails.
func (f *fetcher) trySuppliers(ctx context.Context, layout *placement.Layout, d *download) ([]supplier, error) {
	var senders []supplier
	var failures []error

	plan := &supplierPlan{queue: f.suppliers(layout, d.blob)}
	for len(plan.queue) > 0 {
		src := f.nextSupplier(ctx, layout, d, plan)
		d.supplier.Store(new(src))

		sizeBefore := d.partial.Size()
		err := f.receiveFrom(ctx, d, src)

		received := d.partial.Size() - sizeBefore
		if received > 0 {
			senders = append(senders, src)
		}
		if err == nil {
			for _, slow := range plan.left {
				if slow.name() != src.name() {
					f.avoid(slow)
				}
			}
			return senders, nil
		}

		ref, referred := errors.AsType[*referral](err)
		switch {
		case referred && src.refer:
			// Try the node that src named. If that fails, ask src again, and don't accept another referral.
			target := supplier{id: ref.to, join: true, referred: true, near: layout.SameZone(f.peers.ID(), ref.to)}
			src.refer = false
			plan.tryNext(target, src)

		case errors.Is(err, errSlow):
			plan.leave(src)

		case disk.IsRefused(err), errors.Is(err, ErrLost), ctx.Err() != nil:
			// The problem is on this node, so another supplier wouldn't help.
			return senders, err

		case src.kind == upstreamSupplier && received >= minProgress:
			// The connection to the upstream broke after making progress, so ask it for the rest.
			plan.tryNext(src)

		default:
			lacksBlob := errors.Is(err, errNotHeld) || errors.Is(err, io.EOF)
			if !lacksBlob && !d.isRelayed() {
				f.avoid(src)
			}
			failures = append(failures, fmt.Errorf("%s: %w", src.name(), err))
		}
	}

	if len(failures) == 0 {
		return senders, ErrNoHolder
	}
	return senders, fmt.Errorf("%w: %w", ErrNoHolder, errors.Join(failures...))
}

// receiveFrom downloads the rest of a blob from one supplier. If the supplier has a pace, receiveFrom returns errSlow
// when the supplier misses it, or turns out to be unusable.
func (f *fetcher) receiveFrom(ctx context.Context, d *download, src supplier) error {
	if src.kind == backupSupplier {
		return f.receiveFromSource(ctx, d)
	}
	if src.kind == bucketSupplier {
		return f.receiveFromBucket(ctx, d)
	}

	requestCtx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)

	if src.kind == peerSupplier && src.pace.delay > 0 {
		stop := f.cfg.PeerStats.AfterUnusable(src.id, func() { giveUp(errSlow) })
		defer stop()
	}

	startOffset := d.partial.Size()
	src.dedicated = d.remaining() >= largeBlob && f.count() < maxConnections

	body, err := f.read(requestCtx, src, d.blob, startOffset, d.blob.Size)
	if err != nil {
		return err
	}
	defer func() {
		_ = body.Close()

		if src.kind == peerSupplier && !d.isRelayed() {
			f.cfg.PeerStats.NoteTransfer(src.id, d.partial.Size()-startOffset, body.waited)
		}
	}()

	buf := newBuffer(d.blob.Size)
	for d.remaining() > 0 {
		n, readErr := body.Read(alignedChunk(buf, d.partial.Size(), d.blob.Size))
		if err := f.add(ctx, d, buf[:n]); err != nil {
			return err
		}
		if readErr != nil && d.remaining() > 0 {
			return readErr
		}
	}

	return nil
}

// newBuffer returns a buffer for copying a blob of size bytes. Most blobs need much less than a full copyBuffer.
func newBuffer(size int64) []byte { return make([]byte, max(1, min(size, copyBuffer))) }

// alignedChunk shortens buf so that a read at offset stops at the next multiple of copyBuffer, or at end if that comes
// first. Aligned writes to a file are faster.
func alignedChunk(buf []byte, offset, end int64) []byte {
	return buf[:min(copyBuffer-offset%copyBuffer, end-offset)]
}

// add appends p to a download, after waiting for the rate limit. p must not be longer than copyBuffer.
func (f *fetcher) add(ctx context.Context, d *download, p []byte) error {
	if d.isCold {
		f.received.Add(int64(len(p))) // This download is for a client, and not for replication.
	} else if err := f.throttle(ctx, len(p)); err != nil {
		return err
	}

	_, err := d.partial.Write(p)
	return err
}

// throttle counts n downloaded bytes, and waits for the rate limit. n must not exceed copyBuffer.
func (f *fetcher) throttle(ctx context.Context, n int) error {
	f.received.Add(int64(n))

	if n == 0 || f.limit == nil {
		return nil
	}

	return f.limit.WaitN(ctx, n)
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
