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

	// failures holds what each directory's latest scrub has failed to check or repair.
	failures [store.Folders]error
}

// run scrubs until ctx ends. It begins by finishing a requested scrub that a restart has interrupted.
func (c *scrubber) run(ctx context.Context) {
	// Derive the first directory from the clock, so that a restarted node continues about where it left off.
	const folderInterval = scrubInterval / store.Folders
	c.folder.Store(time.Now().UnixNano() / int64(folderInterval) % store.Folders)

	saved := c.s.store.ScrubProgress()
	c.checked.Store(&saved.Checked)
	if saved.Running {
		c.finishPass(ctx, saved)
	}

	ticker := time.NewTicker(folderInterval)
	defer ticker.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			c.scrubNextFolder(ctx)
		case <-c.requested:
			c.finishPass(ctx, store.ScrubProgress{Running: true, Checked: *c.checked.Load()})

			// Discard any pending tick, which would start the next background scrub at once.
			ticker.Reset(folderInterval)
		}
	}
}

// finishPass runs a requested scrub from the given progress to the end, without pauses between directories. It saves
// its progress, so that it can resume after a restart.
func (c *scrubber) finishPass(ctx context.Context, progress store.ScrubProgress) {
	save := func() {
		if err := c.s.store.SaveScrubProgress(progress); err != nil {
			c.s.cfg.Logger.Warn("can't save the scrub's progress; the scrub may not resume after a restart", "err", err)
		}
	}
	defer save()

	c.folder.Store(int64(progress.Next))

	everyMinute := rate.Sometimes{Interval: time.Minute}
	for progress.Next < store.Folders {
		everyMinute.Do(save)

		c.scrubNextFolder(ctx)
		if ctx.Err() != nil {
			return
		}

		progress.Failed = progress.Failed || c.failures[progress.Next] != nil
		progress.Next++
	}

	progress.Running = false
	if !progress.Failed {
		progress.Checked = time.Now()
		c.checked.Store(&progress.Checked)
	}
}

// scrubNextFolder verifies the blobs in the next directory. Before the first directory, it also checks the state.
func (c *scrubber) scrubNextFolder(ctx context.Context) {
	folder := int(c.folder.Load() % store.Folders)

	var failure error
	if folder == 0 {
		failure = c.scrubState(ctx)
	}

	err := c.s.store.WalkFolder(ctx, folder, func(d digest.Digest, _ int64) error {
		failure = cmp.Or(c.scrubBlob(ctx, d), failure)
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
	c.folder.Store(int64(folder) + 1)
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
