package raftlog

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
)

// crashCopy simulates a restart after a crash: it copies the files of an open log, and opens the copy. If change isn't
// nil, it is applied to the bytes of the copied journal.
func crashCopy(t *testing.T, s *Store, change func(journal []byte) []byte) *Store {
	t.Helper()

	cfg := s.cfg
	cfg.Path = filepath.Join(t.TempDir(), "raft.db")
	db, err := os.ReadFile(s.cfg.Path)
	journal, journalErr := os.ReadFile(s.cfg.Path + JournalSuffix)
	if change != nil {
		journal = change(journal)
	}

	if err := errors.Join(err, journalErr, os.WriteFile(cfg.Path, db, 0o600),
		os.WriteFile(cfg.Path+JournalSuffix, journal, 0o600)); err != nil {
		t.Fatal(err)
	}

	again, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = again.Close() })
	return again
}

// wantEntries checks that the log has exactly these entries.
func wantEntries(t *testing.T, s *Store, want []*raft.Log) {
	t.Helper()
	var wantFirst, wantLast uint64
	if len(want) > 0 {
		wantFirst, wantLast = want[0].Index, want[len(want)-1].Index
	}
	first, err := s.FirstIndex()
	last, lastErr := s.LastIndex()
	if err := errors.Join(err, lastErr); err != nil || first != wantFirst || last != wantLast {
		t.Fatalf("the log has the entries %d to %d, want %d to %d (error: %v)", first, last, wantFirst, wantLast, err)
	}
	for _, w := range want {
		var l raft.Log
		if err := s.GetLog(w.Index, &l); err != nil || l.Term != w.Term || !bytes.Equal(l.Data, w.Data) {
			t.Fatalf("GetLog(%d) returned term %d, want term %d and the stored data (error: %v)", w.Index, l.Term, w.Term, err)
		}
	}
}

// The log must hold exactly the expected entries after each step of a random sequence of appends, deletions at either
// end, and crashes.
func TestCrashKeepsExactlyTheEntries(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	sizes := []int{0, 100, 100, 100, blockSize, 5 * blockSize, journalSize / 5}
	s := openEmptyLog(t, 0, 0, nil)
	var want []*raft.Log
	next, applied := uint64(1), uint64(0)
	s.cfg.Snapshot = func() (uint64, uint64) { return applied, 0 }

	for step := range uint64(150) {
		var err error
		switch n := random.IntN(10); {
		case n == 0 && len(want) > 0:
			keep := random.IntN(len(want))
			err = s.DeleteRange(want[keep].Index, next-1)
			other := &raft.Log{Index: want[keep].Index, Term: step + 1}
			want, next, err = append(want[:keep], other), other.Index+1, errors.Join(err, s.StoreLog(other))
		case n == 1 && len(want) > 0:
			drop := random.IntN(len(want))
			applied = want[drop].Index
			err = s.DeleteRange(want[0].Index, applied)
			want = want[drop+1:]
		case n == 2:
			s = crashCopy(t, s, nil)
			if first, _ := s.FirstIndex(); first > 0 && first <= applied { // The crash has brought truncated entries back.
				err = s.DeleteRange(first, applied)
			}
		default:
			before := len(want)
			for range 1 + random.IntN(3) {
				size := sizes[random.IntN(len(sizes))]
				if step%50 == 25 {
					size = journalSize
				}
				want = append(want, &raft.Log{Index: next, Term: step + 1, Data: bytes.Repeat([]byte{byte(step)}, size)})
				next++
			}
			err = s.StoreLogs(want[before:])
		}

		if err != nil {
			t.Fatalf("random step %d failed: %v", step, err)
		}
		wantEntries(t, s, want)
	}
}

func TestDeletedEntriesStayDeleted(t *testing.T) {
	s := openEmptyLog(t, 0, 0, nil)
	storeEntries(t, s, 3)
	for _, want := range [][]*raft.Log{{{Index: 1, Term: 1}, {Index: 2, Term: 2}}, {{Index: 1, Term: 3}}} {
		other := want[len(want)-1]
		if err := errors.Join(s.DeleteRange(other.Index, 3), s.StoreLog(other)); err != nil {
			t.Fatal(err)
		}
		wantEntries(t, crashCopy(t, s, nil), want)
	}
}

func TestInterruptedCheckpointLeavesLogConsistent(t *testing.T) {
	s := openEmptyLog(t, 0, 0, nil)
	want := []*raft.Log{{Index: 1, Term: 1}, {Index: 2, Term: 1}}
	if err := errors.Join(s.StoreLogs(want), s.db.StoreLogs(want)); err != nil {
		t.Fatal(err)
	}
	again := crashCopy(t, s, nil)
	wantEntries(t, again, want)
	if err := again.DeleteRange(1, 2); err != nil {
		t.Fatal(err)
	}
	wantEntries(t, crashCopy(t, again, nil), nil)
}

// A log with a damaged journal keeps only the entries before the damage. It must report itself as incomplete, so that
// the node doesn't vote as if it had never acknowledged the lost entries.
func TestDamagedJournalIsTruncatedAndReportedIncomplete(t *testing.T) {
	s := openEmptyLog(t, 0, 0, nil)
	all := []*raft.Log{{Index: 1, Term: 1}, {Index: 2, Term: 1}, {Index: 3, Term: 1, Data: make([]byte, blockSize)}}
	if err := errors.Join(s.SetTerm(2), s.StoreLog(all[0]), s.StoreLog(all[1]), s.StoreLog(all[2])); err != nil {
		t.Fatal(err)
	}

	for name, test := range map[string]struct {
		left   int
		change func([]byte) []byte
	}{
		"empty file":     {0, func([]byte) []byte { return nil }},
		"half the file":  {3, func(b []byte) []byte { return b[:len(b)/2] }},
		"first block":    {0, func(b []byte) []byte { clear(b[:blockSize]); return b }},
		"changed ID":     {1, func(b []byte) []byte { b[blockSize]++; return b }},
		"changed length": {1, func(b []byte) []byte { b[blockSize+idSize] = 0xff; return b }},
		"changed entry":  {1, func(b []byte) []byte { b[blockSize+headerSize+20]++; return b }},
		"last two":       {1, func(b []byte) []byte { b[blockSize+headerSize]++; clear(b[3*blockSize:]); return b }},
	} {
		t.Run(name, func(t *testing.T) {
			// Reopen the log twice, to check that the first opening doesn't erase the evidence of the damage.
			again := crashCopy(t, crashCopy(t, s, test.change), nil)
			wantEntries(t, again, all[:test.left])
			if whole, err := again.CheckComplete(); whole || err != nil || again.Damage() == nil {
				t.Errorf("CheckComplete = %t, %v and Damage = %v; want false and reported damage", whole, err, again.Damage())
			}

			next := &raft.Log{Index: uint64(test.left) + 1, Term: 2}
			if err := again.StoreLog(next); err != nil {
				t.Fatal(err)
			}

			again = crashCopy(t, again, nil)
			wantEntries(t, again, append(all[:test.left:test.left], next))
			if whole, err := again.CheckComplete(); !whole || err != nil {
				t.Errorf("CheckComplete after an append = %t, %v; want true", whole, err)
			}
		})
	}
}

// A partly written last record is discarded, and the log still counts as complete. The log is incomplete only if the
// state machine has already applied an entry from that record.
func TestTornLastRecordIsHarmlessUnlessApplied(t *testing.T) {
	old := []*raft.Log{{Index: 1, Term: 1}, {Index: 2, Term: 1}}

	for name, test := range map[string]struct {
		// index is the index of the partly written entry, whose term is 2.
		index         uint64
		applied, term uint64
		whole         bool
	}{
		"not applied":             {3, 2, 1, true},
		"applied":                 {3, 3, 2, false},
		"replacement not applied": {2, 1, 1, true},
		"replacement applied":     {2, 2, 2, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := openEmptyLog(t, 0, 0, nil)
			last := &raft.Log{Index: test.index, Term: 2, Data: bytes.Repeat([]byte{1}, blockSize)}
			if err := errors.Join(s.SetTerm(2), s.StoreLogs(old), s.DeleteRange(last.Index, 3), s.StoreLog(last)); err != nil {
				t.Fatal(err)
			}

			s.cfg.Snapshot = func() (uint64, uint64) { return test.applied, test.term }
			again := crashCopy(t, s, func(b []byte) []byte { clear(b[2*blockSize:]); return b })
			if whole, err := again.CheckComplete(); whole != test.whole || err != nil || !again.Torn() || again.Damage() != nil {
				t.Fatalf("CheckComplete = %t, %v, Torn = %t, Damage = %v; want %t, a torn record and no damage",
					whole, err, again.Torn(), again.Damage(), test.whole)
			}

			if !test.whole {
				wantEntries(t, again, nil)
				return
			}

			next := &raft.Log{Index: 3, Term: 2}
			if err := again.StoreLog(next); err != nil {
				t.Fatal(err)
			}

			again = crashCopy(t, again, nil)
			if wantEntries(t, again, append(old[:2:2], next)); again.Torn() {
				t.Error("Torn = true after another append, want false because the new record replaces the torn one")
			}
		})
	}
}

// A log must count as incomplete if its journal has an entry newer than the term in the bbolt file. Such a bbolt file
// is outdated, and may lack votes that the node has cast.
func TestLogWithOutdatedStoredTermIsIncomplete(t *testing.T) {
	s := openEmptyLog(t, 0, 0, nil)
	if err := errors.Join(s.SetTerm(1), s.StoreLog(&raft.Log{Index: 1, Term: 2})); err != nil {
		t.Fatal(err)
	}
	if whole, err := crashCopy(t, s, nil).CheckComplete(); whole || err != nil {
		t.Errorf("CheckComplete with an entry newer than the stored term = %t, %v; want false", whole, err)
	}
}

// DeleteRange must not move entries from the journal to the bbolt file. That would need disk space, and a node with a
// full disk must still be able to truncate its log.
func TestDeletionDoesNotMoveEntriesToBolt(t *testing.T) {
	for _, r := range []struct{ applied, first, last uint64 }{{4, 1, 4}, {8, 1, 8}, {4, 7, 8}} {
		s := openEmptyLog(t, r.applied, 1, nil)
		for i := range uint64(8) {
			if err := s.StoreLog(&raft.Log{Index: i + 1, Term: 1, Data: make([]byte, journalSize/10)}); err != nil {
				t.Fatal(err)
			}
		}
		if err := errors.Join(s.DeleteRange(r.first, r.last), s.Close()); err != nil {
			t.Fatal(err)
		}
		if info, err := os.Stat(s.cfg.Path); err != nil || info.Size() > journalSize/8 {
			t.Errorf("bbolt file after the deletion %+v = %v, %v; want at most %d bytes", r, info, err, journalSize/8)
		}
	}
}

func TestNewLogIgnoresAnOldJournal(t *testing.T) {
	s := openEmptyLog(t, 0, 0, nil)
	storeEntries(t, s, 3)
	cfg := s.cfg
	cfg.Path += ".new"
	journal, err := os.ReadFile(s.cfg.Path + JournalSuffix)
	if err := errors.Join(err, os.WriteFile(cfg.Path+JournalSuffix, journal, 0o600)); err != nil {
		t.Fatal(err)
	}
	again, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = again.Close() }()
	wantEntries(t, again, nil)
}

func BenchmarkStoreLog(b *testing.B) {
	s, err := Open(Config{Path: filepath.Join(b.TempDir(), "raft.db")})
	if err != nil {
		b.Fatal(err)
	}
	defer func() { _ = s.Close() }()
	for index := uint64(1); b.Loop(); index++ {
		if err := s.StoreLog(&raft.Log{Index: index, Term: 1, Data: make([]byte, 200)}); err != nil {
			b.Fatal(err)
		}
	}
}
