package raftnet

import (
	"context"
	"sort"
	"sync"

	"github.com/hashicorp/raft"

	"pier/internal/wait"
)

// logSizeTracker counts the bytes appended to the log, so that the log can be limited by size. Limiting the number of
// entries isn't enough: 100,000 manifests of 4 MiB would take 400 GB. The size of the log file can't be used instead,
// because the file never shrinks.
type logSizeTracker struct {
	mu    sync.Mutex
	last  uint64 // index of the newest entry that has been counted
	total int64  // total size of all counted entries, including those deleted since
	marks []mark // samples of the running total, taken about every markBytes
}

// mark records the total size in bytes of all entries up to an index.
type mark struct {
	index uint64
	total int64
}

const markBytes = 64 << 10

func (t *logSizeTracker) add(index uint64, size int) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if index <= t.last {
		return // The entry replaces one that has already been counted.
	}

	t.last = index
	t.total += int64(size)

	if len(t.marks) == 0 || t.total-t.marks[len(t.marks)-1].total >= markBytes {
		t.marks = append(t.marks, mark{index, t.total})
	}
}

func (t *logSizeTracker) bytes() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.total
}

// entriesFor returns how many of the newest entries, counting back from the index last, add up to roughly the given
// number of bytes. If the whole log is smaller than that, entriesFor returns 0 and true. It also discards the samples
// in t.marks that are no longer needed.
func (t *logSizeTracker) entriesFor(bytes int64, last uint64) (entries uint64, all bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	cutoff := t.total - bytes
	i := sort.Search(len(t.marks), func(i int) bool { return t.marks[i].total > cutoff })
	if i == 0 || i == len(t.marks) {
		return 0, true
	}

	t.marks = append(t.marks[:0], t.marks[i-1:]...)
	if oldest := t.marks[0].index; oldest < last {
		return last - oldest, false
	}

	return 1, false
}

// watchLogSize keeps the size of the log close to Config.TrailingBytes until ctx is canceled.
//
// Raft truncates the log only when it takes a snapshot, so watchLogSize requests one whenever the log has grown by a
// quarter of the limit. That is cheap, because the state file is its own snapshot.
func (r *Raft) watchLogSize(ctx context.Context) error {
	trailingLogs := r.cfg.TrailingLogs
	var bytesAtSnapshot int64

	wait.Every(ctx, snapshotInterval/10, func() {
		if keep := r.entriesToKeep(); keep != trailingLogs {
			trailingLogs = keep
			err := r.reconfigure(func(cfg *raft.ReloadableConfig) { cfg.TrailingLogs = keep })
			if err != nil {
				r.cfg.Logger.Warn("can't change how much of the raft log is kept", "err", err)
			}
		}

		if total := r.size.bytes(); total-bytesAtSnapshot > r.cfg.TrailingBytes/4 {
			bytesAtSnapshot = total
			if err := r.Await(ctx, r.Snapshot()); err != nil {
				r.cfg.Logger.Debug("can't shorten the raft log yet", "err", err)
			}
		}
	})

	return nil
}

// entriesToKeep returns how many entries may stay after a snapshot, given both TrailingLogs and TrailingBytes.
func (r *Raft) entriesToKeep() uint64 {
	entries, all := r.size.entriesFor(r.cfg.TrailingBytes, r.LastIndex())
	if all {
		return r.cfg.TrailingLogs
	}

	return min(entries, r.cfg.TrailingLogs)
}
