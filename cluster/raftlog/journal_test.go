package raftlog

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"pier/boltfile"
)

// crashCopy opens a copy of an open log's files, as the next start after a crash would. change may change the journal's
// bytes.
func crashCopy(t *testing.T, s *Store, change func(journal []byte) []byte) (*Store, error) {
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
	if err == nil {
		t.Cleanup(func() { _ = again.Close() })
	}
	return again, err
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
		t.Fatalf("the log has %d to %d, want %d to %d: %v", first, last, wantFirst, wantLast, err)
	}
	for _, w := range want {
		var l raft.Log
		if err := s.GetLog(w.Index, &l); err != nil || l.Term != w.Term || !bytes.Equal(l.Data, w.Data) {
			t.Fatalf("entry %d has term %d, want %d: %v", w.Index, l.Term, w.Term, err)
		}
	}
}

// Appends of all sizes, deletions at both ends and crashes follow one another at random.
func TestCrashKeepsExactlyTheEntries(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	sizes := []int{0, 100, 100, 100, blockSize, 5 * blockSize, journalSize / 5}
	s := open(t, 0, 0, nil)
	var want []*raft.Log
	next, applied := uint64(1), uint64(0)
	s.cfg.Snapshot = func() (uint64, uint64) { return applied, 0 }
	for step := range uint64(150) {
		var err error
		switch n := random.IntN(10); {
		case n == 0 && len(want) > 0:
			keep := random.IntN(len(want))
			err = s.DeleteRange(want[keep].Index, next-1)
			want, next = want[:keep], want[keep].Index
		case n == 1 && len(want) > 0:
			drop := random.IntN(len(want))
			applied = want[drop].Index
			err = s.DeleteRange(want[0].Index, applied)
			want = want[drop+1:]
		case n == 2:
			s, err = crashCopy(t, s, nil)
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
			t.Fatalf("step %d: %v", step, err)
		}
		wantEntries(t, s, want)
	}
}

func TestDeletedEntriesStayDeleted(t *testing.T) {
	s := open(t, 0, 0, nil)
	fill(t, s, 3)
	other := &raft.Log{Index: 1, Term: 2}
	if err := errors.Join(s.DeleteRange(1, 3), s.StoreLog(other)); err != nil {
		t.Fatal(err)
	}
	again, err := crashCopy(t, s, nil)
	if err != nil {
		t.Fatal(err)
	}
	wantEntries(t, again, []*raft.Log{other})
}

func TestInterruptedCheckpoint(t *testing.T) {
	s := open(t, 0, 0, nil)
	want := []*raft.Log{{Index: 1, Term: 1}, {Index: 2, Term: 1}}
	if err := errors.Join(s.StoreLogs(want), s.BoltStore.StoreLogs(want)); err != nil {
		t.Fatal(err)
	}
	again, err := crashCopy(t, s, nil)
	if err == nil {
		wantEntries(t, again, want)
		err = again.DeleteRange(2, 2)
	}
	if err != nil {
		t.Fatal(err)
	}
	wantEntries(t, again, want[:1])
}

func TestTornRecordIsDropped(t *testing.T) {
	s := open(t, 0, 0, nil)
	want := []*raft.Log{{Index: 1, Term: 1}, {Index: 2, Term: 1, Data: bytes.Repeat([]byte("x"), 3*blockSize)}}
	if err := errors.Join(s.StoreLog(want[0]), s.StoreLog(want[1])); err != nil {
		t.Fatal(err)
	}
	want[1] = &raft.Log{Index: 2, Term: 2}
	for lost := 1; lost <= 4; lost++ {
		again, err := crashCopy(t, s, func(b []byte) []byte { clear(b[lost*blockSize:][:blockSize]); return b })
		if err != nil {
			t.Fatal(err)
		}
		wantEntries(t, again, want[:1])
		if err = again.StoreLog(want[1]); err == nil {
			again, err = crashCopy(t, again, nil)
		}
		if err != nil {
			t.Fatal(err)
		}
		wantEntries(t, again, want)
	}
}

// A node must not vote as if it had never acknowledged the lost entries.
func TestLostRecordIsDamage(t *testing.T) {
	s := open(t, 0, 0, nil)
	fill(t, s, 3)
	for name, change := range map[string]func([]byte) []byte{
		"empty file":     func([]byte) []byte { return nil },
		"half the file":  func(b []byte) []byte { return b[:len(b)/2] },
		"first block":    func(b []byte) []byte { clear(b[:blockSize]); return b },
		"changed ID":     func(b []byte) []byte { b[blockSize]++; return b },
		"changed length": func(b []byte) []byte { b[blockSize+idSize] = 0xff; return b },
		"changed entry":  func(b []byte) []byte { b[blockSize+headerSize+20]++; return b },
	} {
		_, err := crashCopy(t, s, change)
		if _, damaged := errors.AsType[*boltfile.DamagedError](err); !damaged {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestNewLogIgnoresAnOldJournal(t *testing.T) {
	s := open(t, 0, 0, nil)
	fill(t, s, 3)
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
