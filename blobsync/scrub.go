package blobsync

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/time/rate"

	"pier/blobsync/store"
	"pier/internal/outcome"
	"pier/internal/wait"
)

const (
	// scrubInterval is how often the background scrub verifies each blob.
	scrubInterval = 30 * 24 * time.Hour

	// folderInterval is the time between two directories of the background scrub.
	folderInterval = scrubInterval / store.Folders
	// maxScrubLag is how much of its downtime a node makes up for. It covers a weekend.
	maxScrubLag = 3 * 24 * time.Hour
	// scrubStartDelay lets a node find its cluster before an overdue background scrub begins.
	scrubStartDelay = time.Minute

	// scrubRate limits how many bytes per second a scrub reads, to leave disk bandwidth for clients.
	scrubRate = 50 << 20
)

// scrubber periodically verifies every blob on this disk, to find damage while other nodes still have intact replicas.
// The background scrub is spread over scrubInterval. A scrub that an operator requests reads all blobs in one go.
type scrubber struct {
	s         *Sync
	requested chan struct{} // signals that an operator has requested a scrub

	folder  atomic.Int64              // the number of the next directory to read
	files   atomic.Int64              // the number of files read since this node started
	damaged atomic.Int64              // the number of faults found since this node started
	checked atomic.Pointer[time.Time] // when the last requested scrub without failures ended

	// Only run uses the following fields.
	progress    store.ScrubProgress
	everyMinute rate.Sometimes
	// failures holds what each directory's latest scrub has failed to check or repair.
	failures [store.Folders]error
}

// run scrubs until ctx ends. It continues where the previous start left off.
func (c *scrubber) run(ctx context.Context) {
	c.everyMinute.Interval = time.Minute
	c.progress = c.s.store.ScrubProgress()
	c.publish()

	// Without a saved time, each restart would postpone the first directory. A wrong clock may have saved a late one.
	if due := c.progress.Due; due.IsZero() || time.Until(due) > folderInterval {
		c.progress.Due = time.Now().Add(folderInterval)
		c.save()
	}

	earliest := time.Now().Add(scrubStartDelay)
	for c.progress.Running || c.awaitTurn(ctx, earliest) {
		c.scrubNextFolder(ctx)
		if ctx.Err() != nil {
			c.save()
			return
		}

		c.advance()
		if c.progress.Running {
			c.everyMinute.Do(c.save)
		} else {
			c.save()
		}
	}
}

// awaitTurn waits until the next directory is due, or an operator requests a scrub. It returns false if ctx ends first.
func (c *scrubber) awaitTurn(ctx context.Context, earliest time.Time) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(max(time.Until(c.progress.Due), time.Until(earliest))):
	case <-c.requested:
		c.progress = store.ScrubProgress{Running: true, Checked: c.progress.Checked}
		c.publish()
		c.save()
	}

	return true
}

// advance moves on to the next directory, and decides when that is due.
func (c *scrubber) advance() {
	defer c.publish()

	p := &c.progress
	folder := p.Next % store.Folders
	p.Next = folder + 1
	p.After = ""

	if !p.Running {
		lag := min(time.Since(p.Due), maxScrubLag)
		p.Due = time.Now().Add(folderInterval - lag)
		return
	}

	p.Due = time.Now().Add(folderInterval)
	p.Failed = p.Failed || c.failures[folder] != nil
	p.Running = p.Next < store.Folders
	if !p.Running && !p.Failed {
		p.Checked = time.Now()
	}
}

// publish makes the progress visible to Sync.Scrub.
func (c *scrubber) publish() {
	c.checked.Store(new(c.progress.Checked))
	c.folder.Store(int64(c.progress.Next))
}

func (c *scrubber) save() {
	if err := c.s.store.SaveScrubProgress(c.progress); err != nil {
		c.s.cfg.Logger.Warn("can't save the scrub's progress; the scrub may not resume after a restart", "err", err)
	}
}

// scrubNextFolder verifies the rest of the next directory. Before the first directory, it also checks the state.
func (c *scrubber) scrubNextFolder(ctx context.Context) {
	p := &c.progress
	folder := p.Next % store.Folders

	var failure error
	if folder == 0 && p.After == "" {
		failure = c.scrubState(ctx)

		// A deleted file is in no directory, so only the state can reveal it. The scrub waits for the comparison, because
		// operators trust the number of missing blobs once the scrub is done.
		if p.Running {
			c.s.comparer.compareNow(ctx)
		}
	}

	err := c.s.store.WalkFolder(ctx, folder, func(d digest.Digest, _ int64) error {
		if d <= p.After {
			return nil
		}

		failure = cmp.Or(c.scrubBlob(ctx, d), failure)

		// A failure is remembered only in memory, so a restart has to meet it again.
		if failure == nil && ctx.Err() == nil {
			p.After = d
			c.everyMinute.Do(c.save)
		}
		return nil
	})
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		c.s.cfg.Logger.Error("can't check all blobs in a directory for damage", "err", err)
	}

	c.failures[folder] = cmp.Or(err, failure)
	c.s.cfg.Outcomes.Job(outcome.Scrub, cmp.Or(c.failures[:]...))
}

// scrubState checks and repairs this node's copy of the replicated state.
func (c *scrubber) scrubState(ctx context.Context) error {
	faults, err := c.s.cfg.CheckState(ctx)
	c.damaged.Add(faults)

	if err != nil && ctx.Err() == nil {
		c.s.cfg.Logger.Error("the state has not passed its check", "err", err)
	}
	return err
}

// scrubBlob verifies one blob, no faster than scrubRate. Finding damage isn't a failure, because it starts a repair.
func (c *scrubber) scrubBlob(ctx context.Context, d digest.Digest) error {
	err := c.s.store.ScrubThrough(d, &scrubPace{ctx: ctx, due: time.Now()})
	if errors.Is(err, store.ErrUnknown) || ctx.Err() != nil {
		return nil
	}
	c.files.Add(1)

	if isDamaged(err) {
		c.damaged.Add(1)
		return nil
	}
	if err != nil {
		c.s.cfg.Logger.Error("can't check a blob's file", "digest", d, "err", err)
	}
	return err
}

// scrubPace is a writer that takes as long as scrubRate demands. Its writes fail once ctx has ended.
type scrubPace struct {
	ctx context.Context
	due time.Time // when the bytes so far may have been read
}

func (p *scrubPace) Write(data []byte) (int, error) {
	p.due = p.due.Add(time.Duration(len(data)) * time.Second / scrubRate)
	return len(data), wait.Sleep(p.ctx, time.Until(p.due))
}

// Scrub is the status of a node's scrub, the background check that verifies all blobs and manifests on the node.
type Scrub struct {
	Done    float64   // the finished fraction of the current scrub, from 0 to 1
	Files   int64     // the number of files read since this node started
	Damaged int64     // the number of faults found since this node started
	Checked time.Time // when the last requested scrub without failures ended, or zero if there was none
}

// Scrub returns the status of this node's scrub. If start is true, it also requests a complete scrub, which runs in the
// background right away instead of being spread over 30 days.
func (s *Sync) Scrub(start bool) Scrub {
	status := Scrub{
		Done:    float64(s.scrubber.folder.Load()) / store.Folders,
		Files:   s.scrubber.files.Load(),
		Damaged: s.scrubber.damaged.Load(),
	}
	if checked := s.scrubber.checked.Load(); checked != nil {
		status.Checked = *checked
	}

	if start {
		status.Done = 0
		signal(s.scrubber.requested)
	}

	return status
}

func isDamaged(err error) bool {
	_, damaged := errors.AsType[*DamagedError](err)
	return damaged
}

// refetchDamaged is called after a blob's file was quarantined. It queues a new download if this node should hold the
// blob.
func (s *Sync) refetchDamaged(d digest.Digest) {
	b, err := s.index.Blob(d)
	if err != nil {
		return
	}

	if s.mustKeep(s.layout(), b) {
		s.missing.add(b, overdue())
	}
}
