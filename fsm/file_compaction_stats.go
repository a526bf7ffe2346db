package fsm

import (
	"context"
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// maxBacklogBytes limits the memory for the log entries that a compaction has yet to replay.
	maxBacklogBytes = 128 << 20
	// entryOverhead is about how many bytes a log entry takes in addition to its data.
	entryOverhead = 128
)

// These are the reasons for abandoning a compaction.
var (
	errNoSpaceForCopy = errors.New("the disk has too little free space for a copy of the state")
	errCopyTooSlow    = errors.New("the state changes faster than it can be copied; try again under less load")
	errCopyOutdated   = errors.New("a snapshot or a repair changed the state file during the compaction; try again")
)

// CompactionStats describes the state file, and its compactions since Open.
type CompactionStats struct {
	Size int64 // the size of the state in bytes, including free pages
	Free int64 // the bytes in free pages

	Count uint64        // the number of completed compactions
	Pause time.Duration // how long the last completed compaction held up log entries
	Err   error         // why the last compaction failed, or nil

	// Copied and Total are the progress of the running compaction in bytes, or 0. Total is an estimate.
	Copied, Total int64
}

// CompactionStats returns the current statistics. The sizes are 0 if the state can't be read.
func (s *State) CompactionStats() CompactionStats {
	s.applier.compaction.mu.Lock()
	stats := s.applier.compaction.stats
	s.applier.compaction.mu.Unlock()

	stats.Size = s.Size()
	stats.Free = s.freeBytes()
	return stats
}

// CompactionSpace returns how many bytes of disk space the running compaction takes, or 0 if none is running.
func (s *State) CompactionSpace() int64 {
	file := s.applier.compaction.file.Load()
	if file == nil {
		return 0
	}

	info, err := file.Stat()
	if err != nil {
		return 0 // The compaction has just ended.
	}

	return info.Size()
}

// compactionTracker connects the applier with the running compaction. It is safe for concurrent use.
type compactionTracker struct {
	// file is the running compaction's copy. It stays set after the rename, until the old file's space is free.
	file atomic.Pointer[os.File]

	mu    sync.Mutex
	stats CompactionStats

	// cancel abandons the running compaction, and done is closed when it has ended. Both are nil if none is running.
	cancel context.CancelCauseFunc
	done   chan struct{}
	// suspended is the reason why no compaction may begin, or nil.
	suspended error

	// backlog holds the committed entries that the copy may still lack.
	backlog      []*raft.Log
	backlogBytes int
}

// begin waits until no other compaction is running, and starts to record the backlog.
func (t *compactionTracker) begin(ctx context.Context, cancel context.CancelCauseFunc) error {
	t.mu.Lock()
	for t.done != nil {
		done := t.done
		t.mu.Unlock()

		select {
		case <-done:
		case <-ctx.Done():
			return ctx.Err()
		}
		t.mu.Lock()
	}
	defer t.mu.Unlock()

	if t.suspended != nil {
		return t.suspended
	}

	t.cancel = cancel
	t.done = make(chan struct{})
	return nil
}

func (t *compactionTracker) end() {
	t.mu.Lock()
	defer t.mu.Unlock()

	close(t.done)
	t.cancel, t.done = nil, nil
	t.backlog, t.backlogBytes = nil, 0
	t.stats.Copied, t.stats.Total = 0, 0
}

func (t *compactionTracker) update(change func(*CompactionStats)) {
	t.mu.Lock()
	defer t.mu.Unlock()

	change(&t.stats)
}

// record adds the entries of a committed transaction to the backlog, if a compaction is running.
func (t *compactionTracker) record(committed *uncommitted) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.done == nil {
		return
	}

	t.backlogBytes += committed.size + len(committed.logs)*entryOverhead
	if t.backlogBytes > maxBacklogBytes {
		t.cancel(errCopyTooSlow)
		return
	}

	t.backlog = append(t.backlog, committed.logs...)
}

func (t *compactionTracker) takeBacklog() []*raft.Log {
	t.mu.Lock()
	defer t.mu.Unlock()

	logs := t.backlog
	t.backlog, t.backlogBytes = nil, 0
	return logs
}

// abandon makes the running compaction fail, without waiting for it. If the caller holds the write lock, that
// compaction is certain not to replace the state file afterwards.
func (t *compactionTracker) abandon(reason error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.cancel != nil {
		t.cancel(reason)
	}
}

// suspend abandons the running compaction, waits for its end, and refuses new ones until resume is called.
func (t *compactionTracker) suspend(reason error) {
	t.mu.Lock()
	t.suspended = reason
	done := t.done
	t.mu.Unlock()

	if done != nil {
		t.abandon(reason)
		<-done
	}
}

func (t *compactionTracker) resume() {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.suspended = nil
}
