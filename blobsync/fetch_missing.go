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
	"pier/internal/wait"
)

const (
	// workers is the number of concurrent background downloads.
	workers = 4
	// workerPause is how long a worker rests after a failure. Without it, many blobs that can't be downloaded would
	// keep this node and the others busy.
	workerPause = 50 * time.Millisecond
	// displacedPause is the time between tries for a blob that another node keeps instead.
	displacedPause = 15 * time.Minute
)

// missingBlobs downloads the blobs that this node should hold and lacks.
type missingBlobs struct {
	*cluster
	fetches  *fetcher
	displace func(context.Context, model.Blob) bool // Sync.displace
	added    chan struct{}                          // wakes next
	warnings rate.Sometimes                         // limits warnings about single blobs

	mu    sync.Mutex
	noted uint64 // the number of the latest pending blob
	all   map[digest.Digest]*pending
	queue queue // without blobs that are being downloaded or wait for their next try
}

// add notes a blob as missing since a time, unless it is noted already. A displaced blob is tried again, since its
// substitute may be gone.
func (m *missingBlobs) add(b model.Blob, since time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if p := m.all[b.Digest]; p != nil {
		if p.displaced && p.retry.Stop() {
			m.push(p)
		}
		return
	}

	m.noted++
	p := &pending{blob: b, number: m.noted, since: since, backoff: minBackoff}
	m.all[b.Digest] = p
	m.push(p)
}

// endGrace ends the grace period of the new uploads that are still missing.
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

// retryDisplaced queues as many of the displaced blobs as fit on the disk by now.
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

// push queues a blob. The caller holds mu.
func (m *missingBlobs) push(p *pending) {
	heap.Push(&m.queue, p)
	select {
	case m.added <- struct{}{}:
	default:
	}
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
		work.Go(func() {
			defer func() { <-slots }()
			if !m.fetch(ctx, p) {
				_ = wait.Sleep(ctx, workerPause)
			}
		})
	}
}

// next waits for the next blob to download. It returns nil when ctx ends.
func (m *missingBlobs) next(ctx context.Context) *pending {
	for {
		m.mu.Lock()
		if len(m.queue) > 0 {
			defer m.mu.Unlock()
			return heap.Pop(&m.queue).(*pending)
		}
		m.mu.Unlock()
		select {
		case <-ctx.Done():
			return nil
		case <-m.added:
		}
	}
}

// fetch downloads one blob, and reports whether it isn't missing any more. After a failure it queues the blob again,
// each time after a longer pause.
func (m *missingBlobs) fetch(ctx context.Context, p *pending) bool {
	current, err := m.index.Blob(p.blob.Digest)
	done := errors.Is(err, ErrUnwanted) || err == nil && !m.layout().Holds(m.peers.ID(), current.Digest)
	if !done && err == nil {
		if err = m.fetches.fetch(ctx, current, func() {}); err != nil && ctx.Err() == nil && m.reread(p) {
			err = nil
		}
	}
	if errors.Is(err, ErrNoHolder) {
		done = m.resolveLost(ctx, p, current)
	}
	displaced := disk.IsRefused(err) && m.displace(ctx, current)
	arrived := err == nil && m.keepsFile(current) // not under the lock, since it may find damage and call add

	m.mu.Lock()
	defer m.mu.Unlock()

	_, absent := m.store.Stat(current.Digest) // damage may have been found a moment ago
	if done || (arrived && absent == nil) {
		delete(m.all, p.blob.Digest)
		return true
	}
	if p.displaced = displaced; displaced {
		m.retryAfter(p, displacedPause)
		return true
	}
	m.retryAfter(p, p.backoff)
	if p.backoff < maxBackoff && 2*p.backoff >= maxBackoff && ctx.Err() == nil { // once, not at every try
		m.warnings.Do(func() {
			m.cfg.Logger.Warn("still can't download a blob", "digest", p.blob.Digest, "err", err)
		})
	}
	p.backoff = min(2*p.backoff, maxBackoff)
	return false
}

// retryAfter queues a blob again after a pause. The caller holds mu.
func (m *missingBlobs) retryAfter(p *pending, pause time.Duration) {
	p.due = time.Now().Add(pause)
	p.retry = time.AfterFunc(pause, func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.push(p)
	})
}

// reread puts the blob's damaged file back if the disk now returns the right bytes. Reading a large file takes
// minutes, so the pause between tries doubles each time, without a limit.
func (m *missingBlobs) reread(p *pending) bool {
	if time.Now().Before(p.nextReread) {
		return false
	}
	err := m.store.Quarantine.Reread(p.blob.Digest)
	p.rereadBackoff = max(2*p.rereadBackoff, minBackoff)
	p.nextReread = time.Now().Add(p.rereadBackoff)
	return err == nil
}

// resolveLost handles a blob that has been lost (see lostOf) for compareInterval. It fetches the blob from an upstream,
// or removes it from the state if no image needs it. It reports whether the blob is no longer missing.
func (m *missingBlobs) resolveLost(ctx context.Context, p *pending, b model.Blob) bool {
	lost, now := len(m.lostOf(ctx, []model.Blob{b})) > 0, time.Now()
	m.mu.Lock()
	if !lost {
		p.lostSince = time.Time{}
	} else if p.lostSince.IsZero() {
		p.lostSince = now
	}
	drop := lost && now.Sub(p.lostSince) >= compareInterval
	m.mu.Unlock()
	if !drop {
		return false
	}
	if m.refetch(ctx, p, b) {
		return true
	}

	err := m.index.Drop(ctx, b)
	if err != nil {
		m.cfg.Logger.Debug("can't drop a lost blob from the state", "digest", b.Digest, "err", err)
	}
	m.mu.Lock()
	p.onlyInTrash = err == nil
	m.mu.Unlock()
	if _, err := m.index.Blob(b.Digest); !errors.Is(err, ErrUnwanted) {
		return false
	}
	m.cfg.Logger.Warn("dropped a blob that no node has and no manifest references", "digest", b.Digest)
	return true
}

// lostOf returns those of the blobs for which every node answers that it and its source lack them. A node that doesn't
// answer may have them.
func (m *missingBlobs) lostOf(ctx context.Context, blobs []model.Blob) (lost []digest.Digest) {
	for _, n := range m.peers.Nodes() {
		var err error
		if lost, err = m.askLacks(ctx, n.ID, blobs); err != nil || len(lost) == 0 {
			return nil
		}
		blobs = slices.DeleteFunc(slices.Clone(blobs), func(b model.Blob) bool { return !slices.Contains(lost, b.Digest) })
	}
	return lost
}

func (m *missingBlobs) askLacks(ctx context.Context, id model.NodeID, blobs []model.Blob) ([]digest.Digest, error) {
	if id != m.peers.ID() {
		return m.askList(ctx, id, "lacks", blobs)
	}
	ctx, cancel := context.WithTimeout(ctx, idleTimeout)
	defer cancel()
	return m.fetches.unavailable(ctx, blobs), nil
}

// lost lists the missing blobs that no node has, except those of deleted images.
func (m *missingBlobs) lost() []digest.Digest {
	m.mu.Lock()
	defer m.mu.Unlock()
	var out []digest.Digest
	for d, p := range m.all {
		if !p.lostSince.IsZero() && !p.onlyInTrash {
			out = append(out, d)
		}
	}
	return out
}

// count sets the numbers of missing and displaced blobs. Lost blobs of deleted images don't count.
func (m *missingBlobs) count(s *Stats) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range m.all {
		if p.displaced {
			s.Displaced++
		} else if !p.onlyInTrash {
			s.Missing, s.MissingBytes = s.Missing+1, s.MissingBytes+p.blob.Size
			s.OldestMissing = max(s.OldestMissing, time.Since(p.since))
		}
	}
}

// missingList is a list of missing and displaced blobs.
type missingList struct {
	arriving []model.Blob // new uploads in their grace period
	overdue  []model.Blob
	noted    uint64 // no blob with a pending.number up to this one is arriving, or was noted later
}

// list returns the blobs with a pending.number above after, or false if there are more than limit. It leaves out the
// lost blobs of deleted images.
func (m *missingBlobs) list(after uint64, limit int) (list missingList, complete bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	list.noted = m.noted
	for _, p := range m.all {
		switch {
		case p.onlyInTrash || p.number <= after:
		case len(list.arriving)+len(list.overdue) == limit:
			return missingList{}, false
		case p.isArriving():
			list.arriving = append(list.arriving, p.blob)
			list.noted = min(list.noted, p.number-1)
		default:
			list.overdue = append(list.overdue, p.blob)
		}
	}

	return list, true
}

// fetchable counts the overdue blobs that this node can expect to get: it is downloading them, or has not failed to do
// so more than twice.
func (m *missingBlobs) fetchable() int {
	running := m.fetches.receiving()

	m.mu.Lock()
	defer m.mu.Unlock()

	count := 0
	for d, p := range m.all {
		keepsFailing := p.backoff > 4*minBackoff && !running[d]
		if !keepsFailing && !p.displaced && !p.isArriving() {
			count++
		}
	}

	return count
}
