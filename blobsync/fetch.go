package blobsync

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/time/rate"

	"pier/blobsync/placement"
	"pier/blobsync/store"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/wait"
)

const (
	copyBuffer = 256 << 10
	// failurePenalty is how long downloads try a failed peer only after all other peers.
	failurePenalty = 30 * time.Second
	// pushSlots bounds the running downloads that pushes have started, separately for small and for large blobs.
	pushSlots = 64
	// downloadLimitForPulls is how many downloads may be under way when a client starts another one. Each takes a file and memory,
	// and continues when its client has disconnected.
	downloadLimitForPulls = 256
	// downloadLimitForPushes is the same limit for pushes. It is higher, so that pulls don't delay pushes. downloadLimitForSmallBlobs, for small
	// blobs, is higher still, so that they don't wait for large ones.
	downloadLimitForPushes     = 2 * downloadLimitForPulls
	downloadLimitForSmallBlobs = 2 * downloadLimitForPushes
	smallBlob                  = 1 << 20
	// The download of a largeBlob gets its own connection, unless maxConnections downloads are under way: a peer
	// accepts only so many handshakes at a time.
	largeBlob      = 8 << 20
	maxConnections = 64
	// speedSampleTime is how long the speed of a peer is measured. If the rest of the blob would take longer than maxRemainingTime at
	// that speed, this node tries the blob's origin.
	speedSampleTime  = 2 * time.Second
	maxRemainingTime = 5 * time.Second
	// startPause is how often a request checks whether it may start a download.
	startPause = 50 * time.Millisecond
)

// fetcher downloads blobs from other nodes, or from Config.Source if no node has them. All requests for a digest share
// one download.
type fetcher struct {
	*cluster
	failed     sync.Map                            // NodeID → time.Time until which downloads try the other peers first
	limit      *rate.Limiter                       // nil: no limit
	fetched    func(*placement.Layout, model.Blob) // is called for each new copy
	received   atomic.Int64                        // bytes from other nodes and the source
	streams    atomic.Int64                        // ranges that have a connection of their own
	largeSlots chan struct{}                       // has an element for each download that a push has started
	smallSlots chan struct{}                       // the same for small blobs

	tailed *tailedUploads

	distrusted   sync.Map       // digest → time.Time until which the source isn't asked for this damaged blob
	sourceFailed rate.Sometimes // limits messages about the source

	mu        sync.Mutex
	running   context.Context // ends all downloads; nil: none may begin
	work      sync.WaitGroup
	downloads map[digest.Digest]*download
	// interrupted has the time at which a download from an upstream has failed. The state doesn't know such a blob.
	interrupted map[digest.Digest]time.Time
}

// start allows downloads until ctx ends.
func (f *fetcher) start(ctx context.Context) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.running, f.interrupted = ctx, make(map[digest.Digest]time.Time)
}

// stop waits for the downloads to end. The context passed to start must have ended.
func (f *fetcher) stop() {
	f.mu.Lock()
	f.running = nil
	f.mu.Unlock()
	f.work.Wait()
}

// download is a download under way and the file it writes, which stays open while it has readers.
type download struct {
	blob    model.Blob
	partial *store.Partial
	done    chan struct{}
	err     error // set before done is closed

	mu    sync.Mutex
	users int
	ended bool
}

// join keeps the file open until leave. It reports false if the file is closed already.
func (d *download) join() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ended && d.users == 0 {
		return false
	}
	d.users++
	return true
}

func (d *download) leave() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.users--
	d.closeUnused()
}

func (d *download) closeUnused() {
	if d.ended && d.users == 0 {
		_ = d.partial.Close()
	}
}

// wait waits for the end of the download, and leaves it. After each interval in which bytes arrived it calls grown.
func (d *download) wait(ctx context.Context, interval time.Duration, grown func()) error {
	defer d.leave()
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for last := d.partial.Size(); ; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-d.done:
			return d.err
		case <-tick.C:
			if size := d.partial.Size(); size > last {
				last = size
				grown()
			}
		}
	}
}

// fetch returns nil once the blob is on this disk, and not only in the cache. While bytes arrive, it calls grown
// several times in each ensureTimeout.
func (f *fetcher) fetch(ctx context.Context, b model.Blob, grown func()) error {
	if !f.store.Has(b.Digest, b.Size) {
		d, err := f.joinOrStart(b)
		if err != nil {
			return err
		}
		if err := d.wait(ctx, ensureTimeout/10, grown); err != nil {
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

// fetchForPush fetches the blobs that are missing here, the smallest first, and reports each blob that is on this disk
// and that a push may count. It reports fullResponse if this disk refuses a blob, and growingResponse while bytes
// arrive.
func (f *fetcher) fetchForPush(ctx context.Context, blobs []model.Blob, report func(digest.Digest)) {
	var mu sync.Mutex
	reportOne := func(answer digest.Digest) {
		mu.Lock()
		defer mu.Unlock()
		report(answer)
	}
	var work sync.WaitGroup
	defer work.Wait()
	here, missing := f.counted(blobs)
	for _, d := range here {
		report(d)
	}
	bySize := func(a, b model.Blob) int { return cmp.Compare(a.Size, b.Size) }
	for _, b := range slices.SortedFunc(slices.Values(missing), bySize) {
		limit, urgent := downloadLimitForPushes, f.largeSlots
		if b.Size <= smallBlob {
			limit, urgent = downloadLimitForSmallBlobs, f.smallSlots
		}
		if f.waitToStart(ctx, b.Digest, limit) != nil { // counts downloads of pushes that gave up, too
			return
		}
		starts := !f.isRunning(b.Digest) // only new downloads count in urgent
		if starts {
			select {
			case urgent <- struct{}{}:
			case <-ctx.Done():
				return
			}
		}
		work.Go(func() {
			err := f.fetch(ctx, b, func() { reportOne(growingResponse) })
			if starts {
				<-urgent
			}
			if disk.IsRefused(err) {
				reportOne(fullResponse)
			} else if err == nil && f.store.HasReplica(b.Digest, b.Size) && f.countsHere(f.layout(), b.Digest) {
				reportOne(b.Digest)
			}
		})
	}
}

func (f *fetcher) isRunning(d digest.Digest) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.downloads[d] != nil
}

// receiving returns the blobs whose downloads are under way and have got bytes.
func (f *fetcher) receiving() map[digest.Digest]bool {
	f.mu.Lock()
	defer f.mu.Unlock()

	blobs := make(map[digest.Digest]bool)
	for d, download := range f.downloads {
		if download.partial.Size() > 0 {
			blobs[d] = true
		}
	}

	return blobs
}

// count returns the number of downloads under way.
func (f *fetcher) count() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.downloads)
}

// mayStart reports whether this blob is being downloaded already, or fewer than limit downloads are under way.
func (f *fetcher) mayStart(d digest.Digest, limit int) bool {
	return f.isRunning(d) || f.count() < limit
}

// waitToStart returns nil once mayStart returns true.
func (f *fetcher) waitToStart(ctx context.Context, d digest.Digest, limit int) error {
	return wait.Retry(ctx, startPause, func() bool { return f.mayStart(d, limit) })
}

// joinOrStart joins the download of a blob, or starts it. The caller must call leave when it has finished reading.
func (f *fetcher) joinOrStart(b model.Blob) (*download, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if d := f.downloads[b.Digest]; d != nil && d.join() {
		return d, nil
	}
	if f.running == nil || f.running.Err() != nil {
		return nil, fmt.Errorf("%w: this node is starting or stopping", ErrNoHolder)
	}
	p, err := f.store.Partials.New(b.Digest, b.Size)
	if err != nil {
		return nil, err
	}
	d := &download{blob: b, partial: p, done: make(chan struct{}), users: 1}
	f.downloads[b.Digest] = d
	ctx := f.running
	f.work.Go(func() { f.run(ctx, d) })
	return d, nil
}

// run downloads a blob and stores it. If a peer fails, the next peer sends the rest.
func (f *fetcher) run(ctx context.Context, d *download) {
	layout := f.layout()
	from, err := f.receive(ctx, layout, d)
	if err == nil {
		layout, err = f.finish(d)
	} else {
		err = cmp.Or(d.partial.Flush(), err)
	}
	if isDamaged(err) && !isUnlinked(d.blob) { // else the peers have only passed on what the upstream sent
		for _, id := range from {
			f.cfg.Logger.Warn("received wrong bytes for a blob", "digest", d.blob.Digest, "peer", id)
			f.failed.Store(id, time.Now().Add(failurePenalty))
		}
		if d.partial.Found() == 0 && slices.Equal(from, []model.NodeID{sourceID}) { // else a peer may have sent wrong bytes
			f.distrustSource(d.blob)
		}
	}
	if err != nil && isUnlinked(d.blob) && d.partial.Size() < largeBlob {
		d.partial.Discard() // it may be the upstream's error page, which would break the next client's pull
	}
	f.mu.Lock()
	d.partial.End(err) // under the lock, since the next download of this blob continues with the hash that End keeps
	delete(f.downloads, d.blob.Digest)
	if delete(f.interrupted, d.blob.Digest); err != nil && isUnlinked(d.blob) && d.partial.Size() >= largeBlob {
		f.interrupted[d.blob.Digest] = time.Now()
	}
	f.mu.Unlock()
	d.err = err
	close(d.done)
	d.mu.Lock()
	d.ended = true
	d.closeUnused()
	d.mu.Unlock()
	if err == nil {
		f.fetched(layout, d.blob)
	} else if ctx.Err() == nil {
		f.cfg.Logger.Debug("can't download a blob", "digest", d.blob.Digest, "err", err)
	}
}

// finish stores a complete download, and returns the layout that it went by. If this node shouldn't hold the blob, the
// blob goes to the cache, unless it comes from an upstream: then this node may be its origin.
func (f *fetcher) finish(d *download) (*placement.Layout, error) {
	b, layout := d.blob, f.layout()
	if isUnlinked(b) || layout.Holds(f.peers.ID(), b.Digest) {
		return layout, d.partial.Finish()
	}
	_ = f.store.Cache.Expect(b.Digest, b.Size) // without the mark it is a surplus copy
	err := d.partial.Finish()
	if err != nil {
		_ = f.store.Cache.Keep(b.Digest) // the next start removes the mark too
	}
	return layout, err
}

// receive downloads all bytes, and returns the peers that sent some.
func (f *fetcher) receive(ctx context.Context, layout *placement.Layout, d *download) (from []model.NodeID, err error) {
	f.tailed.continueDownload(ctx, d)
	if err := d.partial.Resume(ctx); err != nil || d.partial.Size() == d.blob.Size {
		return nil, err
	}
	need := d.blob.Size - d.partial.Size()
	if !isUnlinked(d.blob) && f.lacksSpace(layout, need) {
		return nil, disk.ErrNoSpace
	}
	if err := f.store.Accepts(need); err != nil {
		return nil, err
	}
	var failed []error
	suppliers, searched := f.suppliers(layout, d.blob), false
	origin, least := shortcut(suppliers, d)
	for i := 0; i < len(suppliers); i++ {
		if !suppliers[i].near && !searched { // the last chance to stay in the zone
			searched = true
			if src, found := f.nearSupplier(ctx, layout, d, suppliers[:i]); found {
				suppliers, least = slices.Insert(suppliers, i, src), 0
			}
		}
		src, before := suppliers[i], d.partial.Size()
		speed, err := f.receiveFrom(ctx, d, src, least)
		least = 0
		if d.partial.Size() > before {
			from = append(from, src.id)
		}
		if err == nil {
			return from, nil
		}
		if r, referred := errors.AsType[*referral](err); referred && src.refer {
			src.refer = false
			to := supplier{id: r.to, join: true, near: layout.SameZone(f.peers.ID(), r.to)}
			suppliers = slices.Insert(suppliers, i+1, to, src)
			continue
		}
		if errors.Is(err, errSlow) {
			if src != origin {
				suppliers, least = slices.Insert(suppliers, i+1, origin, src), 2*speed
			}
			continue
		}
		if disk.IsRefused(err) || errors.Is(err, ErrLost) || ctx.Err() != nil {
			return from, err
		}
		if src.id == upstreamID && d.partial.Size()-before >= minProgress {
			i-- // the connection broke; ask for the rest
			continue
		}
		if !errors.Is(err, errNotHeld) && !errors.Is(err, io.EOF) && !isUnlinked(d.blob) {
			f.failed.Store(src.id, time.Now().Add(failurePenalty))
		}
		failed = append(failed, fmt.Errorf("%s: %w", src.id, err))
	}
	return from, fmt.Errorf("%w: %w", ErrNoHolder, errors.Join(failed...))
}

// shortcut returns the blob's origin, and the speed in bytes per second below which this node tries it. Each node of a
// chain downloads from the node before it, so a slow node delays all nodes after it. The speed is 0 if the origin comes
// first anyway, or if the blob would enter this zone a second time.
func shortcut(suppliers []supplier, d *download) (origin supplier, least float64) {
	i := slices.IndexFunc(suppliers, func(s supplier) bool { return s.id == d.blob.Origin && s.join && !s.refer })
	if i <= 0 || suppliers[0].near && !suppliers[i].near {
		return supplier{}, 0
	}
	return suppliers[i], float64(d.blob.Size-d.partial.Size()) / maxRemainingTime.Seconds()
}

// receiveFrom downloads the rest of a blob from one peer or from the source. After speedSampleTime, if the speed is below
// least bytes per second, it returns the speed and errSlow.
func (f *fetcher) receiveFrom(
	ctx context.Context, d *download, src supplier, least float64,
) (speed float64, err error) {
	if src.id == sourceID {
		return 0, f.receiveFromSource(ctx, d)
	}
	began, first := time.Now(), d.partial.Size()
	src.dedicated = d.blob.Size-first >= largeBlob && f.count() < maxConnections
	from, err := f.read(ctx, src, d.blob, first, d.blob.Size)
	if err != nil {
		return 0, err
	}
	defer func() { _ = from.Close() }()
	buf := newBuffer(d.blob.Size)
	for d.partial.Size() < d.blob.Size {
		at := d.partial.Size()
		n, err := from.Read(buf[:min(copyBuffer-at%copyBuffer, d.blob.Size-at)]) // aligned writes are faster
		if err := f.add(ctx, d, buf[:n]); err != nil {
			return 0, err
		}
		if err != nil && d.partial.Size() < d.blob.Size {
			return 0, err
		}
		if took := time.Since(began); least > 0 && took > speedSampleTime {
			if speed := float64(d.partial.Size()-first) / took.Seconds(); speed < least {
				return speed, errSlow
			}
			least = 0
		}
	}
	return 0, nil
}

// newBuffer returns a buffer to copy a blob of that size. Most blobs are much smaller than copyBuffer.
func newBuffer(size int64) []byte { return make([]byte, max(1, min(size, copyBuffer))) }

// add appends received bytes to a download, at most copyBuffer of them. It waits if the rate limit requires that.
func (f *fetcher) add(ctx context.Context, d *download, p []byte) error {
	f.received.Add(int64(len(p)))
	if len(p) > 0 && f.limit != nil {
		if err := f.limit.WaitN(ctx, len(p)); err != nil {
			return err
		}
	}
	_, err := d.partial.Write(p)
	return err
}
