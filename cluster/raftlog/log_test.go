package raftlog

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"

	"pier/internal/boltfile"
	"pier/internal/disk"
)

// openEmptyLog opens an empty log whose state machine is at the given index and term.
func openEmptyLog(t *testing.T, applied, term uint64, fatal func(error)) *Store {
	t.Helper()
	s, err := Open(Config{
		Path: filepath.Join(t.TempDir(), "raft.db"), Fatal: fatal,
		Snapshot: func() (uint64, uint64) { return applied, term },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s
}

// storeEntries stores the entries 1 to n.
func storeEntries(t *testing.T, s *Store, n uint64) {
	t.Helper()
	for i := range n {
		if err := s.StoreLog(&raft.Log{Index: i + 1, Term: 1}); err != nil {
			t.Fatal(err)
		}
	}
}

func TestFailedWriteIsFatalOnce(t *testing.T) {
	fatal := make(chan error, 2)
	s := openEmptyLog(t, 0, 0, func(err error) { fatal <- err })
	if err := s.StoreLog(&raft.Log{Index: 1, Term: 1}); err != nil {
		t.Fatal(err)
	}
	// Close the log to make all further writes fail, as if the disk had disappeared.
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(s.StoreLog(&raft.Log{Index: 2}), s.SetUint64([]byte("k"), 1)); err == nil {
		t.Error("writes to a closed log succeeded, want an error")
	}
	if err := <-fatal; err == nil || len(fatal) != 0 {
		t.Errorf("Fatal was called with %v and %d more times, want one call with an error", err, len(fatal))
	}
}

// After a failed fsync the contents of the files are unknown, so the log takes no more writes, and can still be read.
func TestRefusedWriteEndsAllWrites(t *testing.T) {
	s := openEmptyLog(t, 0, 0, func(err error) { t.Errorf("unexpected fatal error: %v", err) })
	storeEntries(t, s, 2)

	s.cfg.BeforeWrite = func() error { return syscall.EIO }
	first := s.StoreLog(&raft.Log{Index: 3, Term: 1})
	s.cfg.BeforeWrite = nil

	for _, err := range []error{
		first, s.StoreLog(&raft.Log{Index: 3, Term: 1}), s.DeleteRange(2, 2), s.Set([]byte("LastVoteCand"), []byte("a")),
		s.SetUint64([]byte("LastVoteTerm"), 2),
	} {
		if !errors.Is(err, disk.ErrFaulty) {
			t.Errorf("write after an I/O error = %v, want disk.ErrFaulty", err)
		}
	}

	if err := s.SetTerm(2); err != nil {
		t.Errorf("SetTerm = %v, want nil because Raft panics on this error", err)
	}
	if last, err := s.LastIndex(); last != 2 || errors.Join(err, s.GetLog(2, new(raft.Log))) != nil {
		t.Errorf("LastIndex = %d, %v; want 2 and a readable entry", last, err)
	}
}

func TestSnapshotIndexHasATerm(t *testing.T) {
	s := openEmptyLog(t, 7, 3, func(err error) { t.Error(err) })
	var l raft.Log
	if err := s.GetLog(7, &l); err != nil || l.Term != 3 || l.Index != 7 {
		t.Errorf("entry at the snapshot's index = %+v, %v; want index 7 and term 3", l, err)
	}
	if err := s.GetLog(8, &l); !errors.Is(err, raft.ErrLogNotFound) {
		t.Errorf("GetLog after the snapshot's index = %v, want raft.ErrLogNotFound", err)
	}
}

func TestOpenReportsStoredEntries(t *testing.T) {
	cfg := Config{Path: filepath.Join(t.TempDir(), "raft.db"), Snapshot: func() (uint64, uint64) { return 0, 0 }}
	// Create an empty file, as an interrupted first start would leave it.
	if err := os.WriteFile(cfg.Path, nil, 0o600); err != nil {
		t.Fatal(err)
	}

	found := map[uint64]int{}
	cfg.Stored = func(index uint64, size int) { found[index] = size }
	for life := range uint64(2) {
		clear(found)
		s, err := Open(cfg)
		if err != nil {
			t.Fatal(err)
		}

		if uint64(len(found)) != life {
			t.Errorf("Open reported the entries %v, want %d", found, life)
		}
		if err := errors.Join(s.StoreLog(&raft.Log{Index: life + 1, Term: 1, Data: make([]byte, 5000)}),
			s.Close()); err != nil {
			t.Fatal(err)
		}
	}

	if len(found) != 2 || found[1] < 5000 || found[1] > 6000 || found[2] != 5000 {
		t.Errorf("reported entry sizes = %v, want about 5000 bytes for each of the entries 1 and 2", found)
	}
}

func TestDeleteRangeKeepsEntriesAfterTheState(t *testing.T) {
	s := openEmptyLog(t, 5, 1, func(err error) { t.Error(err) })
	storeEntries(t, s, 10)
	if err := s.DeleteRange(1, 8); err != nil {
		t.Fatal(err)
	}
	if first, err := s.FirstIndex(); err != nil || first != 6 {
		t.Errorf("FirstIndex = %d, %v; want 6", first, err)
	}
	if err := s.DeleteRange(9, 10); err != nil {
		t.Fatal(err)
	}
	if last, err := s.LastIndex(); err != nil || last != 8 {
		t.Errorf("LastIndex = %d, %v; want 8", last, err)
	}
}

// Deleting applied entries from the end of the log must be a fatal error. Only a leader that was elected without the
// nodes that acknowledged those entries would ask for that.
func TestOverwritingAppliedEntriesIsFatal(t *testing.T) {
	fatal := make(chan error, 1)
	s := openEmptyLog(t, 5, 1, func(err error) { fatal <- err })
	storeEntries(t, s, 8)
	if err := s.DeleteRange(5, 8); !errors.Is(err, ErrOverwritten) || !errors.Is(<-fatal, ErrOverwritten) {
		t.Errorf("deleting applied entries = %v, want ErrOverwritten, also as the fatal error", err)
	}
	if last, err := s.LastIndex(); err != nil || last != 8 {
		t.Errorf("LastIndex = %d, %v; want 8", last, err)
	}
}

// CheckComplete must empty a log that ends before the state machine's index. Otherwise a leader could replicate the
// placeholder entry that GetLog returns for that index.
func TestLogThatEndsBeforeTheStateIsEmptied(t *testing.T) {
	s := openEmptyLog(t, 5, 1, func(err error) { t.Error(err) })
	storeEntries(t, s, 4)
	if whole, err := s.CheckComplete(); whole || err != nil {
		t.Errorf("CheckComplete of a log that lacks an entry = %t, %v; want false", whole, err)
	}
	if last, err := s.LastIndex(); err != nil || last != 0 {
		t.Errorf("LastIndex = %d, %v; want 0", last, err)
	}
}

// A log that Raft has emptied after installing a snapshot must still count as complete.
func TestLogEmptiedBySnapshotCountsAsComplete(t *testing.T) {
	s := openEmptyLog(t, 5, 1, func(err error) { t.Error(err) })
	storeEntries(t, s, 3)
	if err := errors.Join(s.SetTerm(1), s.DeleteRange(1, 3)); err != nil {
		t.Fatal(err)
	}
	if whole, err := s.CheckComplete(); !whole || err != nil {
		t.Errorf("CheckComplete after a snapshot = %t, %v; want true", whole, err)
	}
	s.cfg.Snapshot = func() (uint64, uint64) { return 6, 1 }
	if whole, err := s.CheckComplete(); whole || err != nil {
		t.Errorf("CheckComplete without the entry after the snapshot = %t, %v; want false", whole, err)
	}
}

func TestWriteToAFullDiskIsRetriedIfSpaceIsFreed(t *testing.T) {
	s := openEmptyLog(t, 0, 0, func(err error) { t.Error(err) })
	full := fmt.Errorf("wrapped: %w", &os.PathError{Op: "write", Err: syscall.ENOSPC})
	room, tries := 0, 0
	s.cfg.MakeRoom = func(wait bool) bool { room--; return wait || room >= 0 }
	write := func() error {
		if tries++; room < 0 || tries < 3 {
			return full
		}
		return nil
	}
	if err := s.write("write", false, write); !errors.Is(err, full) || tries != 1 {
		t.Errorf("write when no space can be freed = %v after %d tries, want ENOSPC after 1", err, tries)
	}
	if room, tries = 5, 0; s.write("write", false, write) != nil || tries != 3 {
		t.Errorf("write when space can be freed took %d tries, want success on the third", tries)
	}
}

func TestOpenFailsOnDamagedPages(t *testing.T) {
	s := openEmptyLog(t, 0, 0, func(err error) { t.Error(err) })
	for i := range uint64(100) {
		if err := s.StoreLog(&raft.Log{Index: i + 1, Term: 1, Data: make([]byte, 1000)}); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(s.checkpoint(), s.Close()); err != nil {
		t.Fatal(err)
	}

	f, err := os.OpenFile(s.cfg.Path, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	page := os.Getpagesize()
	if _, err := f.WriteAt(make([]byte, 10*page), int64(4*page)); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}

	again, err := Open(s.cfg)
	if err == nil {
		_ = again.Close()
	}
	if damaged := new(boltfile.DamagedError); !errors.As(err, &damaged) || damaged.Path != s.cfg.Path {
		t.Errorf("Open with damaged pages = %v, want a DamagedError that names the file", err)
	}
}

func TestCorruptedEntryReturnsDamagedError(t *testing.T) {
	for _, change := range [][2]string{
		{"a manifest", "A manifest"}, {"\xa4Type\x00", "\xa4Type\x01"}, {"\xa4Data", "\xc1Data"},
	} {
		s := openEmptyLog(t, 0, 0, nil)
		entry := &raft.Log{Index: 1, Term: 1, Data: []byte("a manifest")}
		if err := errors.Join(s.StoreLog(entry), s.checkpoint(), s.Close()); err != nil {
			t.Fatal(err)
		}

		file, err := os.ReadFile(s.cfg.Path)
		if err != nil || !bytes.Contains(file, []byte(change[0])) {
			t.Fatalf("the log file lacks the bytes %q (error: %v), want them present so that the test can corrupt them",
				change[0], err)
		}
		if err := os.WriteFile(s.cfg.Path, bytes.ReplaceAll(file, []byte(change[0]), []byte(change[1])), 0o600); err != nil {
			t.Fatal(err)
		}

		again, err := Open(s.cfg)
		if err != nil {
			t.Fatal(err)
		}

		damaged := new(boltfile.DamagedError)
		if err := again.GetLog(1, new(raft.Log)); !errors.As(err, &damaged) {
			t.Errorf("GetLog after the corruption %q = %v, want a DamagedError", change, err)
		}

		again.cfg.Fatal, again.cfg.Leads = func(err error) { t.Error(err) }, func() bool { return true }
		again.cfg.Snapshot = func() (uint64, uint64) { return 2, 1 }
		if err := again.GetLog(1, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
			t.Errorf("leader's GetLog of an applied entry with the corruption %q = %v, want raft.ErrLogNotFound", change, err)
		}
		if err := again.Close(); err != nil {
			t.Fatal(err)
		}

		s.cfg.Fatal = func(error) {}
		// Open itself must report the damaged entry, because Raft would read it before the Fatal callback stops the node.
		if _, err := Open(s.cfg); !errors.As(err, &damaged) {
			t.Errorf("Open after the corruption %q = %v, want a DamagedError", change, err)
		}
	}
}
