package fsm

import (
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// Each backup places its own hold on garbage collection. A cluster restored from a backup starts without holds.
func TestEachBackupHoldsGarbageCollection(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	must(t, s, Hold{Backup: "one", Hours: 2})
	must(t, s, Hold{Backup: "two", Hours: 2})
	must(t, s, Hold{Backup: "one"})
	if _, err := do(t, s, firstBatch(Sweep{Before: s.AppliedIndex() + 1})); !errors.Is(err, ErrHeld) {
		t.Errorf("sweep during the second backup = %v, want ErrHeld", err)
	}

	passHours(t, s, 2)
	must(t, s, firstBatch(Sweep{Before: s.AppliedIndex() + 1}))

	for range maxBackup { // Simulate a hung backup that renews its hold up to the time limit.
		must(t, s, Hold{Backup: "endless", Hours: 2})
		passHours(t, s, 1)
	}
	must(t, s, Hold{Backup: "other"})
	must(t, s, Hold{Backup: "endless", Hours: 1})
	must(t, s, firstBatch(Sweep{Before: s.AppliedIndex() + 1}))

	must(t, s, Hold{Backup: "three", Hours: 2})
	if _, err := s.Detach(raft.Server{ID: "a"}); err != nil {
		t.Fatal(err)
	}
	must(t, s, firstBatch(Sweep{Before: s.AppliedIndex() + 1}))
}

// A backup's hold on garbage collection must expire ten minutes after its last renewal, so that a killed backup doesn't
// block sweeps.
func TestHoldEndsWithoutRenewals(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	renew, err := Encode(CommandID{}, Hold{Backup: "a", Hours: 2})
	if err != nil {
		t.Fatal(err)
	}

	sweepAt := func(at time.Time) error {
		index := s.AppliedIndex() + 1
		sweep, err := Encode(CommandID{}, firstBatch(Sweep{Before: index}))
		if err != nil {
			t.Fatal(err)
		}
		_, err = DecodeResult(s.Apply(&raft.Log{Index: index, Type: raft.LogCommand, Data: sweep, AppendedAt: at}).([]byte))
		return err
	}

	now := time.UnixMilli(1e12)
	for range 3 {
		s.Apply(&raft.Log{Index: s.AppliedIndex() + 1, Type: raft.LogCommand, Data: renew, AppendedAt: now})
		now = now.Add(9 * time.Minute)
		if err := sweepAt(now); !errors.Is(err, ErrHeld) {
			t.Errorf("sweep during the backup = %v, want ErrHeld", err)
		}
	}

	if err := sweepAt(now.Add(time.Minute)); err != nil {
		t.Errorf("sweep ten minutes after the last renewal = %v, want success", err)
	}
}
