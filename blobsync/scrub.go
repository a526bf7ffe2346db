package blobsync

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/time/rate"

	"pier/blobsync/store"
	"pier/internal/wait"
)

const (
	// scrubInterval is how often each blob is read.
	scrubInterval = 30 * 24 * time.Hour
	// scrubRate is how many bytes a second a scrub reads, to leave disk bandwidth for clients.
	scrubRate = 50 << 20
)

// scrubber reads all files again and again, to find damage while other nodes have good copies.
type scrubber struct {
	s         *Sync
	requested chan struct{}
	folder    atomic.Int64 // next folder to read
	files     atomic.Int64 // read since this node started
	damaged   atomic.Int64
	checked   atomic.Pointer[time.Time] // when the last complete pass without pauses ended
	failed    bool                      // something couldn't be checked or repaired in this pass
}

// run reads one folder after the other, so that all are read within the interval. It chooses the first folder by the
// clock, so that a restarted node continues about where it was. It first finishes a pass that Scrub has started.
func (c *scrubber) run(ctx context.Context) {
	every := scrubInterval / store.Folders
	c.folder.Store(time.Now().UnixNano() / int64(every) % store.Folders)
	saved := c.s.store.ScrubProgress()
	if c.checked.Store(&saved.Checked); saved.Running {
		c.finishPass(ctx, saved)
	}
	tick := time.NewTicker(every)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			c.scrubNextFolder(ctx)
		case <-c.requested:
			c.finishPass(ctx, store.ScrubProgress{Running: true, Checked: *c.checked.Load()})
			tick.Reset(every) // drops a pending tick, which would begin the next pass at once
		}
	}
}

// finishPass reads the remaining folders without pauses, and stores its progress for the next start.
func (c *scrubber) finishPass(ctx context.Context, p store.ScrubProgress) {
	save := func() {
		if err := c.s.store.SaveScrubProgress(p); err != nil {
			c.s.cfg.Logger.Warn("can't store the progress of the scrub; a restart would end it", "err", err)
		}
	}
	defer save()
	c.failed = p.Failed
	c.folder.Store(int64(p.Next))
	saving := rate.Sometimes{Interval: time.Minute}
	for ; p.Next < store.Folders; p.Next++ {
		saving.Do(save)
		if c.scrubNextFolder(ctx); ctx.Err() != nil {
			return
		}
		p.Failed = c.failed
	}
	if p.Running = false; !p.Failed {
		p.Checked = time.Now()
		c.checked.Store(&p.Checked)
	}
}

func (c *scrubber) scrubNextFolder(ctx context.Context) {
	folder := int(c.folder.Load() % store.Folders)
	if folder == 0 {
		damaged, err := c.s.cfg.CheckState(ctx)
		c.damaged.Add(damaged)
		if err != nil && ctx.Err() == nil {
			c.failed = true
			c.s.cfg.Logger.Error("can't check or repair all manifests", "err", err)
		}
	}
	err := c.s.store.WalkFolder(ctx, folder, func(d digest.Digest, size int64) error {
		err := c.s.store.Scrub(d)
		if errors.Is(err, store.ErrUnknown) {
			return nil
		}
		c.files.Add(1)
		if isDamaged(err) {
			c.damaged.Add(1)
			err = nil
		}
		if err != nil {
			c.failed = true
			c.s.cfg.Logger.Error("can't check a blob's file", "digest", d, "err", err)
			return nil
		}
		_ = wait.Sleep(ctx, time.Duration(float64(size)/scrubRate*float64(time.Second)))
		return err
	})
	if err != nil && ctx.Err() == nil {
		c.failed = true
		c.s.cfg.Logger.Error("can't check all files of a folder for damage", "err", err)
	}
	c.folder.Store(int64(folder) + 1)
}

// Scrub says how far the scrub is, and how many files it has read and found damaged since this node started.
type Scrub struct {
	Done           float64 // finished fraction of this pass, 0 to 1
	Files, Damaged int64
	Checked        time.Time // when the last complete pass that Scrub(true) started ended; zero before
}

// Scrub returns how far the scrub is. If now is true, it first starts a pass that doesn't pause between folders.
func (s *Sync) Scrub(now bool) Scrub {
	out := Scrub{
		Done: float64(s.scrubber.folder.Load()) / store.Folders, Files: s.scrubber.files.Load(),
		Damaged: s.scrubber.damaged.Load(),
	}
	if checked := s.scrubber.checked.Load(); checked != nil {
		out.Checked = *checked
	}
	if now {
		out.Done = 0
		select {
		case s.scrubber.requested <- struct{}{}:
		default: // a pass is about to begin
		}
	}
	return out
}

func isDamaged(err error) bool {
	_, damaged := errors.AsType[*DamagedError](err)
	return damaged
}

// refetchDamaged notes a blob as missing after its file has gone to quarantine, if this node should hold it.
func (s *Sync) refetchDamaged(d digest.Digest) {
	b, err := s.index.Blob(d)
	if err == nil && s.layout().Holds(s.peers.ID(), d) {
		s.missing.add(b, overdue())
	}
}
