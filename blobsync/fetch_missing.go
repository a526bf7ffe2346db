package blobsync

import (
	"container/heap"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/time/rate"

	"pier/blobsync/placement"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/outcome"
	"pier/internal/wait"
)

const (
	// workers is the number of concurrent background downloads.
	workers = 4

	// workerPause is how long a worker sleeps after a failed download. Without it, a long list of unavailable blobs
	// would keep this node and its peers busy.
	workerPause = 50 * time.Millisecond

	// displacedPause is the retry interval for a blob that another node keeps because this node had no space for it.
	displacedPause = 15 * time.Minute

	// A download stalls if, after a head start of stallDelay, it averages less than stallRate bytes per second.
	stallDelay = 5 * time.Second
	stallRate  = 64 << 10
)

// missingBlobs tracks the blobs that this node should hold but lacks, and downloads them in the background.
type missingBlobs struct {
	*cluster
	fetches  *fetcher
	displace func(context.Context, model.Blob) bool // asks another node to keep a blob in this node's place
	added    chan struct{}                          // signals that a blob was queued
	drained  chan struct{}                          // signals that the queue has shrunk to half its limit
	warnings rate.Sometimes                         // rate-limits the warnings about individual blobs

	mu    sync.Mutex
	noted uint64 // the highest pending.number assigned so far
	all   map[digest.Digest]*pending
	queue queue // the missing blobs that are neither being downloaded nor waiting for a retry

	failing    int // how many blobs have pending.failing set
	untried    int // how many blobs in the queue are waiting for their first attempt
	queueLimit int // the limit for untried; only tests change it
}

// add records that a blob has been missing since the given time, and queues its download. A blob that is already
// recorded keeps its original time.
func (m *missingBlobs) add(b model.Blob, since time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if p := m.all[b.Digest]; p != nil {
		m.retryIfDisplaced(p)
		return
	}

	m.noted++
	p := &pending{blob: b, number: m.noted, since: since, backoff: minBackoff}
	m.all[b.Digest] = p
	m.push(p)
}

// retryIfDisplaced queues a blob that this node has left to another node for lack of space, because the other node may
// be gone. The caller must hold m.mu.
func (m *missingBlobs) retryIfDisplaced(p *pending) {
	if !p.displaced {
		return
	}

	if wasWaiting := p.retry.Stop(); wasWaiting {
		m.push(p)
	}
}

// recheckDisplaced queues all displaced blobs, even if they still don't fit, to make sure that other nodes keep them.
func (m *missingBlobs) recheckDisplaced() {
	m.mu.Lock()
	defer m.mu.Unlock()

	for _, p := range m.all {
		m.retryIfDisplaced(p)
	}
}

// endGrace makes all missing blobs count as overdue, including recent uploads that were still in their grace period.
func (m *missingBlobs) endGrace() {
	m.mu.Lock()
	defer m.mu.Unlock()

	limit := overdue()
	for _, p := range m.all {
		if p.since.After(limit) {
			p.since = limit
		}
	}
}

// retryDisplaced queues the blobs that this node left to other nodes for lack of space. It queues only as many as now
// fit on the disk.
func (m *missingBlobs) retryDisplaced(layout *placement.Layout) {
	if m.store.Disk.Fault() != nil || m.lacksSpace(layout, 0) {
		return
	}

	m.mu.Lock()
	displaced := slices.DeleteFunc(slices.Collect(maps.Values(m.all)), func(p *pending) bool { return !p.displaced })
	m.mu.Unlock()

	var bytes int64
	for _, p := range displaced {
		bytes += p.blob.Size
		if m.lacksSpace(layout, bytes) {
			return
		}
		m.add(p.blob, overdue())
	}
}

// push queues a blob for download. The caller must hold m.mu.
func (m *missingBlobs) push(p *pending) {
	if p.isUntried() {
		m.untried++
	}

	p.started = time.Time{}
	heap.Push(&m.queue, p)
	signal(m.added)
}

// run downloads queued blobs until ctx ends.
func (m *missingBlobs) run(ctx context.Context) {
	var work sync.WaitGroup
	defer work.Wait()

	slots := make(chan struct{}, workers)
	for {
		select {
		case <-ctx.Done():
			return
		case slots <- struct{}{}:
		}

		p := m.next(ctx)
		if p == nil {
			return
		}

		batch := m.popBatch(p)

		work.Go(func() {
			defer func() { <-slots }()

			if batch != nil {
				m.fetchBatch(ctx, batch)
				return
			}

			resolved := m.fetch(ctx, p)
			if !resolved {
				_ = wait.Sleep(ctx, workerPause)
			}
		})
	}
}

// next waits for the next blob to download. It returns nil if ctx ends while the queue is empty.
func (m *missingBlobs) next(ctx context.Context) *pending {
	for {
		if p := m.pop(); p != nil {
			return p
		}

		select {
		case <-ctx.Done():
			return nil
		case <-m.added:
		}
	}
}

// pop takes the first blob from the queue, or returns nil if the queue is empty.
func (m *missingBlobs) pop() *pending {
	m.mu.Lock()
	defer m.mu.Unlock()

	if len(m.queue) == 0 {
		return nil
	}

	return m.popLocked()
}

// popLocked takes the first blob from the queue, which must not be empty. The caller must hold m.mu.
func (m *missingBlobs) popLocked() *pending {
	p := heap.Pop(&m.queue).(*pending)
	p.started = time.Now()
	if !p.isUntried() {
		return p
	}

	m.untried--
	if m.untried == m.queueLimit/2 {
		signal(m.drained)
	}

	return p
}

// fetch makes one attempt to get a missing blob, and reports whether the blob no longer counts as missing. After a
// failure, it schedules a retry with exponential backoff.
func (m *missingBlobs) fetch(ctx context.Context, p *pending) bool {
	blob, err := m.index.Blob(p.blob.Digest)

	var resolved bool
	switch {
	case err != nil:
		resolved = errors.Is(err, ErrUnwanted)
	case !m.mustKeep(m.layout(), blob):
		resolved = true
	default:
		err = m.downloadOrRestore(ctx, p, blob)
	}

	// These steps must run without m.mu, because they can call add. Even keepsFile does so if it finds a damaged file.
	var arrived, displaced bool
	if err == nil {
		arrived = m.keepsFile(blob)
	}
	if errors.Is(err, ErrNoHolder) {
		resolved = m.resolveLost(ctx, p, blob)
	}
	if disk.IsRefused(err) {
		displaced = m.displace(ctx, blob)
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	// Look for the file again under the lock, because it may have been quarantined a moment ago.
	_, statErr := m.store.Stat(blob.Digest)
	if resolved || (arrived && statErr == nil) {
		delete(m.all, p.blob.Digest)
		m.record(p, nil)
		return true
	}

	p.refused = disk.IsRefused(err)
	p.displaced = displaced
	m.record(p, err)

	if displaced {
		m.retryAfter(p, displacedPause)
		return true
	}

	m.backOff(ctx, p, err)
	return false
}

// record notes the result of a download. Replication fails for as long as any download does, because each one stands
// for a missing replica. The caller must hold m.mu.
func (m *missingBlobs) record(p *pending, err error) {
	if p.failing {
		m.failing--
	}

	// A lost blob isn't a fault of replication, and Sync.Lost reports it if an image needs it.
	p.failing = err != nil && !p.displaced && p.lostSince.IsZero()

	switch {
	case p.failing:
		m.failing++
		m.cfg.Outcomes.Job(outcome.Replication, err)
	case m.failing == 0:
		m.cfg.Outcomes.Job(outcome.Replication, nil)
	}
}

// downloadOrRestore downloads a blob. If that fails, it tries to restore the blob from quarantine.
func (m *missingBlobs) downloadOrRestore(ctx context.Context, p *pending, b model.Blob) error {
	err := m.fetches.fetch(ctx, b, func() {})
	if err == nil || ctx.Err() != nil {
		return err
	}

	if restored := m.reread(p); restored {
		return nil
	}

	return err
}

var downloadBackoff = wait.Backoff{First: minBackoff, Longest: 30 * time.Second}

// backOff schedules the retry of a download that failed with err, and doubles the backoff. The caller must hold m.mu.
func (m *missingBlobs) backOff(ctx context.Context, p *pending, err error) {
	m.retryAfter(p, p.backoff)

	// Warn only once per blob, when its backoff reaches the maximum.
	next := downloadBackoff.After(p.backoff)
	reachesMax := next > p.backoff && next == downloadBackoff.Longest
	if reachesMax && ctx.Err() == nil {
		m.warnings.Do(func() {
			m.cfg.Logger.Warn("still can't download a blob", "digest", p.blob.Digest, "err", err)
		})
	}

	p.backoff = next
}

// retryAfter puts a blob back in the queue after a pause. The caller must hold m.mu.
func (m *missingBlobs) retryAfter(p *pending, pause time.Duration) {
	p.due = time.Now().Add(pause)
	p.retry = time.AfterFunc(pause, func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.push(p)
	})
}

// reread restores a blob from quarantine if the disk now returns the right data, and reports whether it did so. Reading
// a large file takes minutes, so the backoff between attempts doubles without a limit.
func (m *missingBlobs) reread(p *pending) bool {
	if time.Now().Before(p.nextReread) {
		return false
	}

	err := m.store.Quarantine.Reread(p.blob.Digest)

	p.rereadBackoff = wait.Backoff{First: minBackoff}.After(p.rereadBackoff)
	p.nextReread = time.Now().Add(p.rereadBackoff)

	return err == nil
}

// resolveLost handles a blob that no supplier could send. Once the blob is confirmed as lost, resolveLost tries to
// fetch it from an upstream. Failing that, the blob is dropped from the replicated state if no image needs it.
// resolveLost reports whether the blob was fetched or dropped.
func (m *missingBlobs) resolveLost(ctx context.Context, p *pending, b model.Blob) bool {
	if !m.confirmLost(ctx, p, b) {
		return false
	}

	if refetched := m.refetch(ctx, p, b); refetched {
		return true
	}

	err := m.index.Drop(ctx, b)
	if err != nil {
		m.cfg.Logger.Debug("can't drop a lost blob from the state", "digest", b.Digest, "err", err)
	}

	// Drop also succeeds if only deleted images reference the blob, which then stays in the state.
	m.mu.Lock()
	p.onlyInTrash = err == nil
	m.mu.Unlock()

	if _, err := m.index.Blob(b.Digest); !errors.Is(err, ErrUnwanted) {
		return false
	}

	m.cfg.Logger.Warn("dropped a blob that no node has and no manifest references", "digest", b.Digest)
	return true
}

// confirmLost asks all nodes about a blob, and reports whether it has been missing from all of them for at least
// compareInterval.
func (m *missingBlobs) confirmLost(ctx context.Context, p *pending, b model.Blob) bool {
	lost := m.lostOf(ctx, []model.Blob{b})
	now := time.Now()

	m.mu.Lock()
	defer m.mu.Unlock()

	if len(lost) == 0 {
		p.lostSince = time.Time{}
		return false
	}

	if p.lostSince.IsZero() {
		p.lostSince = now
	}

	return now.Sub(p.lostSince) >= compareInterval
}

// lostOf returns the digests of the blobs that no node has, either on its disk or in its backup. It returns nil if any
// node fails to respond, because that node may have the blobs.
func (m *missingBlobs) lostOf(ctx context.Context, blobs []model.Blob) []digest.Digest {
	var lost []digest.Digest
	for _, n := range m.peers.Nodes() {
		lacking, err := m.askLacks(ctx, n.ID, blobs)
		if err != nil || len(lacking) == 0 {
			return nil
		}

		// Ask the next node only about the blobs that all nodes so far lack.
		lost = lacking
		blobs = filterBlobs(blobs, func(b model.Blob) bool { return slices.Contains(lacking, b.Digest) })
	}

	return lost
}

// askLacks returns the digests of the blobs that a node has neither on its disk nor in its backup.
func (m *missingBlobs) askLacks(ctx context.Context, id model.NodeID, blobs []model.Blob) ([]digest.Digest, error) {
	if id != m.peers.ID() {
		return m.askList(ctx, id, "lacks", blobs)
	}

	ctx, cancel := context.WithTimeout(ctx, idleTimeout)
	defer cancel()

	return m.fetches.unavailable(ctx, blobs), nil
}

// lost returns the missing blobs that no node has, except those that only deleted images reference.
func (m *missingBlobs) lost() []digest.Digest {
	m.mu.Lock()
	defer m.mu.Unlock()

	var digests []digest.Digest
	for d, p := range m.all {
		if !p.lostSince.IsZero() && !p.onlyInTrash {
			digests = append(digests, d)
		}
	}

	return digests
}

// count adds the missing and the displaced blobs to stats. It ignores lost blobs that only deleted images reference.
func (m *missingBlobs) count(stats *Stats) {
	m.mu.Lock()
	defer m.mu.Unlock()

	for _, p := range m.all {
		switch {
		case p.displaced:
			stats.Displaced++
		case !p.onlyInTrash:
			stats.Missing++
			stats.MissingBytes += p.blob.Size
			stats.OldestMissing = max(stats.OldestMissing, time.Since(p.since))
		}

		if p.isOverdue() {
			stats.Overdue = true
		}
	}
}

// missingList is a snapshot of the blobs that this node should hold but lacks.
type missingList struct {
	arriving []model.Blob // recent uploads that are still in their grace period
	overdue  []model.Blob // all other blobs, including those that this node has no space for

	// noted is the pending.number up to which overdue is complete. Arriving blobs have higher numbers, and so do blobs
	// that go missing after the snapshot.
	noted uint64
}

// list returns the missing blobs whose pending.number is greater than after, except lost blobs that only deleted images
// reference. If there are more than limit such blobs, the result is an empty list and false.
func (m *missingBlobs) list(after uint64, limit int) (missingList, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	list := missingList{noted: m.noted}
	for _, p := range m.all {
		if p.onlyInTrash || p.number <= after {
			continue
		}
		if len(list.arriving)+len(list.overdue) == limit {
			return missingList{}, false
		}

		if p.isArriving() {
			list.arriving = append(list.arriving, p.blob)
			list.noted = min(list.noted, p.number-1)
		} else {
			list.overdue = append(list.overdue, p.blob)
		}
	}

	return list, true
}

// fetchable counts the overdue blobs that this node can expect to get: their download is receiving data, or has failed
// at most twice.
func (m *missingBlobs) fetchable() int {
	running := m.fetches.receiving()

	m.mu.Lock()
	defer m.mu.Unlock()

	count := 0
	for d, p := range m.all {
		keepsFailing := p.backoff > 4*minBackoff && running[d] == 0
		if !keepsFailing && !p.displaced && !p.isArriving() {
			count++
		}
	}

	return count
}

// stalls reports whether the download of an overdue blob gets nowhere. Blobs that are only waiting for their turn don't
// count, so a node that is working through a long backlog doesn't stall.
func (m *missingBlobs) stalls() bool {
	received := m.fetches.receiving()

	m.mu.Lock()
	defer m.mu.Unlock()

	for d, p := range m.all {
		if p.isOverdue() && p.stalls(received[d]) {
			return true
		}
	}

	return false
}
