package raftnet

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// progress remembers since when a leader has been waiting at the same point of its log.
type progress struct {
	mu    sync.Mutex
	point progressPoint
	since time.Time
}

// progressPoint includes the applied index, because an overloaded leader commits nothing while its apply queue is full.
type progressPoint struct{ term, committed, applied uint64 }

// StalledFor returns how long this node has led with uncommitted entries, without committing or applying any entry. It
// returns 0 on a follower. The time counts from the first call that saw the stall, so call StalledFor regularly.
func (r *Raft) StalledFor() time.Duration {
	p := &r.progress
	p.mu.Lock()
	defer p.mu.Unlock()

	now := progressPoint{term: r.CurrentTerm(), committed: r.CommitIndex(), applied: r.cfg.State.AppliedIndex()}
	if !r.Leading() || r.LastIndex() <= now.committed {
		return 0
	}

	if now != p.point {
		p.point = now
		p.since = time.Now()
	}

	return time.Since(p.since)
}

// UncommittedBytes returns the approximate size of the entries that aren't committed yet, or limit if they are larger.
func (r *Raft) UncommittedBytes(limit int) int {
	size := 0
	for index := r.CommitIndex() + 1; size < limit; index++ {
		var entry raft.Log
		if index > r.LastIndex() || r.cache.GetLog(index, &entry) != nil {
			return size
		}

		size += len(entry.Data) + entrySize
	}

	return limit
}

// RefusesEntries reports whether the last attempt to append to this node's log has failed, as it can on a full disk.
func (r *Raft) RefusesEntries() bool { return r.cache.refuses.Load() }
