package raftnet

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"pier/cluster/raftlog"
)

// The cache is bounded by bytes, and never answers with an entry that was replaced or deleted.
func TestLogCacheIsBoundedAndNeverStale(t *testing.T) {
	store, err := raftlog.Open(raftlog.Config{
		Path: filepath.Join(t.TempDir(), "raft.db"), Fatal: func(err error) { t.Error(err) },
		Snapshot: func() (index, term uint64) { return 0, 0 },
	})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = store.Close() }()

	c := &logCache{Store: store}
	put := func(term uint64, size int, indexes ...uint64) {
		t.Helper()

		var logs []*raft.Log
		for _, i := range indexes {
			logs = append(logs, &raft.Log{Index: i, Term: term, Data: make([]byte, size)})
		}
		if err := c.StoreLogs(logs); err != nil {
			t.Fatal(err)
		}
	}

	want := func(cached int, terms ...uint64) {
		t.Helper()

		if len(c.newest) != cached {
			t.Errorf("%d entries are in memory, want %d", len(c.newest), cached)
		}
		for i, term := range terms {
			var l raft.Log
			if err := c.GetLog(uint64(i+1), &l); err != nil || l.Index != uint64(i+1) || l.Term != term {
				t.Errorf("GetLog(%d) = index %d, term %d, %v; want the requested index and term %d",
					i+1, l.Index, l.Term, err, term)
			}
		}
	}

	put(1, 10, 1, 2, 3)
	want(3, 1, 1, 1)

	// Add two large entries that overflow the cache, so that only the newest one stays cached.
	put(1, cacheSize/2, 4, 5)
	want(1, 1, 1, 1, 1, 1)

	// Delete the last two entries, as Raft does when a new leader overwrites them.
	if err := c.DeleteRange(4, 5); err != nil {
		t.Fatal(err)
	}
	put(2, 10, 4)
	want(1, 1, 1, 1, 2)
	if err := c.GetLog(5, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
		t.Errorf("GetLog of a deleted entry = %v, want raft.ErrLogNotFound", err)
	}

	put(2, 2*cacheSize, 5)
	want(0, 1, 1, 1, 2, 2)
}
