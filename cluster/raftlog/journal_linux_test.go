package raftlog

import (
	"errors"
	"os"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"
)

// Raft acknowledges an entry as soon as StoreLog returns. The other tests can't see a missing sync, because they read
// the journal from the page cache. On Linux, /dev/null accepts every write, but refuses a sync with EINVAL.
func TestAppendFailsUnlessTheJournalIsSynced(t *testing.T) {
	s := openEmptyLog(t, 0, 0, nil)
	storeEntries(t, s, 1)

	unsyncable, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}

	journal := s.file
	defer journal.Close()
	s.file = unsyncable

	if err := s.StoreLog(&raft.Log{Index: 2, Term: 1}); !errors.Is(err, syscall.EINVAL) {
		t.Errorf("StoreLog with a journal that can't be synced = %v, want the error of the sync", err)
	}
	wantEntries(t, s, []*raft.Log{{Index: 1, Term: 1}})
}
