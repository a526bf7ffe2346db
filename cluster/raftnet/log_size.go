package raftnet

import (
	"context"
	"sort"
	"sync"

	"github.com/hashicorp/raft"

	"pier/internal/wait"
)

// logSizeTracker counts the bytes of the log, so that it can be bounded by bytes: a hundred thousand manifests of 4 MiB
// would be 400 GB. The size of the log's file is no measure, since it never shrinks.
type logSizeTracker struct {
	mu    sync.Mutex
	last  uint64 // newest entry that was counted
	total int64
	marks []mark // one for about every markBytes
}

// mark is the total size in bytes of the entries up to an index.
type mark struct {
	index uint64
	total int64
}

const markBytes = 64 << 10

func (t *logSizeTracker) add(index uint64, size int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if index <= t.last {
		return // a leader has replaced the entry
	}
	t.last = index
	t.total += int64(size)
	if n := len(t.marks); n == 0 || t.total-t.marks[n-1].total >= markBytes {
		t.marks = append(t.marks, mark{index, t.total})
	}
}

func (t *logSizeTracker) bytes() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.total
}

// entriesFor returns how many of the newest entries add up to about bytes, and forgets older marks. all is true if the
// whole log is smaller.
func (t *logSizeTracker) entriesFor(bytes int64, last uint64) (entries uint64, all bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	i := sort.Search(len(t.marks), func(i int) bool { return t.marks[i].total > t.total-bytes })
	if i == 0 || i == len(t.marks) {
		return 0, true
	}
	t.marks = append(t.marks[:0], t.marks[i-1:]...)
	if from := t.marks[0].index; from < last {
		return last - from, false
	}
	return 1, false
}

// watchLogSize keeps the log near TrailingBytes. Raft shortens the log only when it takes a snapshot. That costs
// little here, since the state's file is its own snapshot. So watchLogSize takes a snapshot whenever the log has grown
// by a quarter of TrailingBytes.
func (r *Raft) watchLogSize(ctx context.Context) error {
	trailing, snapshotAt := r.cfg.TrailingLogs, int64(0)
	wait.Every(ctx, snapshotInterval/10, func() {
		keep, all := r.size.entriesFor(r.cfg.TrailingBytes, r.LastIndex())
		if keep = min(keep, r.cfg.TrailingLogs); all {
			keep = r.cfg.TrailingLogs
		}
		if keep != trailing {
			trailing = keep
			if err := r.reconfigure(func(cfg *raft.ReloadableConfig) { cfg.TrailingLogs = keep }); err != nil {
				r.cfg.Logger.Warn("can't change how much of the raft log is kept", "err", err)
			}
		}
		if total := r.size.bytes(); total-snapshotAt > r.cfg.TrailingBytes/4 {
			snapshotAt = total
			if err := r.Await(ctx, r.Snapshot()); err != nil {
				r.cfg.Logger.Debug("can't shorten the raft log yet", "err", err)
			}
		}
	})
	return nil
}
