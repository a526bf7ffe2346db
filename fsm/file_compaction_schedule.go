package fsm

import (
	"context"
	"log/slog"
	"time"

	bolt "go.etcd.io/bbolt"

	"pier/internal/boltfile"
	"pier/internal/outcome"
	"pier/internal/wait"
)

const (
	// minCompactionSize is the size in bytes below which a state file isn't compacted automatically.
	minCompactionSize = 16 << 20
	// compactorInterval is how often the compactor looks at the state file.
	compactorInterval = 2 * time.Second
)

var compactionBackoff = wait.Backoff{First: 10 * time.Second, Longest: time.Hour}

// fileUsage describes the state file, in bytes.
type fileUsage struct {
	size    int64
	free    int64 // free pages
	content int64 // an estimate of the keys and values
}

func (s *State) estimateUsage() (fileUsage, error) {
	usage := fileUsage{free: s.freeBytes()}
	err := s.applier.view(func(tx *bolt.Tx) error {
		usage.size = tx.Size()
		usage.content = boltfile.EstimateContent(tx)
		return nil
	})

	return usage, err
}

func (s *State) freeBytes() int64 {
	free, _ := s.query(func(tx *bolt.Tx) (int64, error) {
		stats := tx.DB().Stats()
		return int64(stats.FreePageN+stats.PendingPageN) * int64(tx.DB().Info().PageSize), nil
	})

	return free
}

// Compactor compacts the state file whenever deletions have left much of it unused.
type Compactor struct {
	state    *State
	logger   *slog.Logger
	outcomes *outcome.Tracker
	minSize  int64

	usage   fileUsage   // the last estimate
	version fileVersion // the version of the file that usage describes
	peak    int64       // the most content that the current file has had, in bytes
}

// fileVersion changes whenever the state file does.
type fileVersion struct{ applied, installs, compactions uint64 }

// NewCompactor returns a Compactor for a state. outcomes may be nil. Call Run to start it.
func NewCompactor(state *State, logger *slog.Logger, outcomes *outcome.Tracker) *Compactor {
	return &Compactor{state: state, logger: logger, outcomes: outcomes, minSize: minCompactionSize}
}

// Run watches the state file until ctx is canceled. It logs and retries failed compactions, and always returns nil.
func (c *Compactor) Run(ctx context.Context) error {
	var backoff time.Duration
	var retryAt time.Time

	for wait.Sleep(ctx, compactorInterval) == nil {
		// Only this worker's own attempts count, but an operator's compaction may succeed during the backoff.
		var failure error
		if backoff > 0 {
			failure = c.state.CompactionStats().Err
		}
		c.outcomes.Job(outcome.Compaction, failure)

		if time.Now().Before(retryAt) {
			continue
		}

		err := c.compactIfDue(ctx)
		if err == nil || ctx.Err() != nil {
			backoff = 0
			continue
		}

		backoff = compactionBackoff.After(backoff)
		retryAt = time.Now().Add(backoff)
		c.logger.Warn("can't compact the state file", "err", err, "retry", backoff)
	}

	return nil
}

func (c *Compactor) compactIfDue(ctx context.Context) error {
	if !c.state.Checked() || c.state.Size() < c.minSize {
		return nil
	}

	previous := c.usage
	if err := c.measure(); err != nil {
		return err
	}

	// The limit of 1.8 times the content leaves a margin for the error of the estimate. Insertions alone can also leave
	// pages half empty, but compacting those would be futile.
	isSparse := c.usage.size > c.usage.content*18/10
	hasShrunk := c.usage.content < c.peak*3/4
	isShrinking := c.usage.content < previous.content*99/100
	if !isSparse || !hasShrunk || isShrinking {
		// A failed compaction no longer matters if none is needed.
		c.state.applier.compaction.update(func(stats *CompactionStats) { stats.Err = nil })
		return nil
	}

	if err := c.state.CompactOnline(ctx); err != nil {
		return err
	}

	stats := c.state.CompactionStats()
	c.logger.Info("compacted the state file", "before", c.usage.size, "after", stats.Size, "pause", stats.Pause)
	return nil
}

// measure updates usage and peak, if the state file has changed.
func (c *Compactor) measure() error {
	version := fileVersion{
		applied:     c.state.AppliedIndex(),
		installs:    c.state.Installs(),
		compactions: c.state.CompactionStats().Count,
	}
	if version == c.version {
		return nil
	}

	usage, err := c.state.estimateUsage()
	if err != nil {
		return err
	}

	switch {
	case c.version == fileVersion{} || version.installs != c.version.installs:
		// The file's history is unknown, but pages start out about half full.
		c.peak = max(usage.size/2, usage.content+usage.free/2)
	case version.compactions != c.version.compactions:
		// The estimate from before the compaction includes whatever was deleted while it ran.
		c.peak = c.usage.content
	}

	c.peak = max(c.peak, usage.content)
	c.usage = usage
	c.version = version
	return nil
}
