package fsm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"time"

	bolt "go.etcd.io/bbolt"

	"pier/internal/boltfile"
	"pier/internal/disk"
	"pier/internal/units"
)

// bbolt never shrinks a file, so a compaction copies the state to a new one, replays the log entries that were
// committed in the meantime, and renames the copy. DESIGN.md gives the reasons.

const (
	// compactingSuffix is appended to the state file's path to name the copy.
	compactingSuffix = ".compacting"
	// compactionMargin is the free space, in bytes, that a compaction leaves for the Raft log and the state.
	compactionMargin = 32 << 20
	// maxReplayRounds is how often the copy tries to catch up with the state before the compaction is abandoned.
	maxReplayRounds = 64
)

// copyTo copies the committed state with boltfile.Copy, and returns the index of the copy's last log entry.
// It checks the original, whose damaged pages would become well-formed in the copy, and then the copy itself.
func (s *State) copyTo(ctx context.Context, target *bolt.DB, commit func(*bolt.Tx, int64) error) (uint64, error) {
	var index uint64
	err := s.applier.viewVerified(ctx, func(tx *bolt.Tx) error {
		index = readNumber(tx, keyApplied)
		return boltfile.Copy(target, tx, s.applier.budget.Piece(), commit)
	})
	if err != nil {
		return 0, err
	}

	err = checkRecords(ctx, target)
	return index, cmp.Or(context.Cause(ctx), err)
}

// CompactOnline replaces the state file with a compacted copy. Queries continue throughout, and log entries wait only
// while the files are switched. It first waits for the check of the state file, and for any other compaction.
//
// CompactOnline fails, and leaves the state as it was, if ctx is done, the disk lacks space, a snapshot arrives, or the
// state changes faster than the copy can follow. It returns ErrHalted if the state has stopped or is closed. If a
// page is damaged, it returns a *boltfile.DamagedError.
func (s *State) CompactOnline(ctx context.Context) error {
	if err := s.WaitChecked(ctx); err != nil {
		return err
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	if err := s.applier.compaction.begin(ctx, cancel); err != nil {
		return err
	}
	defer s.applier.compaction.end()

	err := s.compactAndSwitch(ctx)
	if !errors.Is(err, context.Canceled) {
		s.applier.compaction.update(func(stats *CompactionStats) { stats.Err = err })
	}

	return err
}

func (s *State) compactAndSwitch(ctx context.Context) error {
	usage, err := s.estimateUsage()
	if err != nil {
		return err
	}
	s.applier.compaction.update(func(stats *CompactionStats) { stats.Total = usage.content })

	// In the worst case, the sizes of the values leave half of each page unused.
	if err := s.checkCompaction(ctx, min(usage.size, 2*usage.content)); err != nil {
		return err
	}

	path := s.applier.cfg.Path + compactingSuffix
	file, err := disk.Create(path)
	if err != nil {
		return err
	}

	s.applier.compaction.file.Store(file)
	defer func() {
		_ = os.Remove(path)
		_ = file.Close()
		s.applier.compaction.file.Store(nil)
	}()

	if err := disk.CopyMode(file, s.applier.cfg.Path); err != nil {
		return err
	}

	db, err := openBolt(path, boltfile.Open)
	if err != nil {
		return err
	}

	// bbolt extends a file in steps of 16 MiB, which could be more than the whole content.
	db.AllocSize = int(min(max(usage.content/8, 1<<20), int64(db.AllocSize)))

	replica, err := s.buildReplica(ctx, db, path)
	if err != nil {
		return errors.Join(err, db.Close())
	}

	// Closing a file waits for its queries, so it happens outside the write lock.
	unused, err := s.switchTo(ctx, replica)
	return errors.Join(err, unused.Close())
}

// checkCompaction returns an error unless the running compaction may go on to write size more bytes.
func (s *State) checkCompaction(ctx context.Context, size int64) error {
	if err := context.Cause(ctx); err != nil {
		return err
	}

	diskFailed := s.applier.cfg.Disk != nil && s.applier.cfg.Disk.Failure() != nil
	if s.applier.stopped.Load() || diskFailed {
		return ErrHalted
	}
	if s.applier.cfg.DiskStats == nil {
		return nil
	}

	stats, err := s.applier.cfg.DiskStats(filepath.Dir(s.applier.cfg.Path))
	if err != nil {
		return err
	}
	if missing := size + compactionMargin - stats.Free; missing > 0 {
		return fmt.Errorf("%w; free at least %s", errNoSpaceForCopy, units.FormatSize(missing))
	}

	return nil
}

// buildReplica copies the state to db, and returns an applier for the copy, which has nearly caught up with the state.
func (s *State) buildReplica(ctx context.Context, db *bolt.DB, path string) (*applier, error) {
	index, err := s.copyTo(ctx, db, func(tx *bolt.Tx, size int64) error {
		if err := s.checkCompaction(ctx, size); err != nil {
			return err
		}

		s.applier.compaction.update(func(stats *CompactionStats) { stats.Copied += size })
		return s.applier.budget.Do(size, tx.Commit)
	})
	if err != nil {
		return nil, err
	}

	cfg := Config{Path: path, Logger: s.applier.cfg.Logger}.withDefaults()
	replica := &applier{
		cfg:         cfg,
		db:          db,
		budget:      s.applier.budget,
		applied:     index,
		commitTimer: time.NewTimer(commitDelay), // Nothing listens, because replayBacklog commits by itself.
	}

	previous := math.MaxInt
	for range maxReplayRounds {
		replayed, err := s.replayBacklog(ctx, replica)
		if err != nil {
			return nil, err
		}

		// Once the rounds stop getting shorter, another round wouldn't shorten the pause.
		isSteady := replayed >= previous && replayed <= 2*maxEntries
		if replayed == 0 || isSteady {
			return replica, nil
		}
		previous = replayed
	}

	return nil, errCopyTooSlow
}

// replayBacklog durably applies the entries that the state has committed since the last call to replica, and returns
// their number.
func (s *State) replayBacklog(ctx context.Context, replica *applier) (int, error) {
	logs := s.applier.compaction.takeBacklog()
	for i, entry := range logs {
		if _, err := replica.apply(entry); err != nil {
			return 0, err
		}
		if i < len(logs)-1 && !replica.open.isFull() {
			continue
		}

		committed, err := replica.commitOnce()
		if err != nil {
			return 0, err
		}
		replica.applied = committed.last

		if err := s.checkCompaction(ctx, 0); err != nil {
			return 0, err
		}
	}

	return len(logs), nil
}

// switchTo replays the last entries under the write lock, and makes the replica's file the state file. Even after an
// error, it returns the one of the two databases that is no longer needed.
func (s *State) switchTo(ctx context.Context, replica *applier) (unused *bolt.DB, err error) {
	// The lock's holder may be waiting for the very disk space that the copy takes.
	select {
	case s.applier.writing <- struct{}{}:
		defer s.applier.writing.Unlock()
	case <-ctx.Done():
		return replica.db, context.Cause(ctx)
	}
	start := time.Now()

	if err := s.checkCompaction(ctx, 0); err != nil {
		return replica.db, err
	}
	if _, err := s.replayBacklog(ctx, replica); err != nil {
		return replica.db, err
	}
	if applied := s.AppliedIndex(); replica.applied != applied {
		return replica.db, fmt.Errorf("the copy ends at log entry %d instead of %d", replica.applied, applied)
	}

	if err := s.applier.tracked.ReplaceWith(replica.cfg.Path); err != nil {
		return replica.db, err
	}
	old := s.applier.replaceFile(replica.db)

	// If the rename isn't durable, a restart could find the old file, which would lack all later entries.
	syncErr := disk.SyncDir(filepath.Dir(s.applier.cfg.Path))
	if err := errors.Join(syncErr, s.applier.moveOpenTransaction()); err != nil {
		s.applier.stop(err)
		return old, err
	}

	s.applier.compaction.update(func(stats *CompactionStats) {
		stats.Count++
		stats.Pause = time.Since(start)
	})
	return old, nil
}

// moveOpenTransaction repeats the uncommitted entries in the new state file. Committing them to the old file instead
// would lengthen the pause, and could block on a full disk. The caller must hold the write lock.
func (a *applier) moveOpenTransaction() error {
	open := a.open
	if open == nil {
		return nil
	}

	_ = open.tx.Rollback()
	a.open = nil

	if _, err := a.apply(open.logs...); err != nil {
		return err
	}

	a.commitTimer.Reset(0)
	return nil
}
