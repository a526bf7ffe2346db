package fsm

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	bolt "go.etcd.io/bbolt"

	"pier/internal/boltfile"
	"pier/internal/disk"
	"pier/internal/model"
)

const (
	// repairedSuffix is appended to the state file's path to name an intact copy that is waiting to replace the file.
	repairedSuffix = ".repaired"
	// replacedSuffix is appended to the state file's path to name a marker, which exists from InstallRepair until
	// FinishRepair.
	replacedSuffix = ".replaced"
)

// MarkDamaged records that the state is wrong for the given reason. From then on, the state applies no entries and
// provides no snapshots, but still answers queries.
func (f *stateFile) MarkDamaged(reason error) {
	damage, ok := errors.AsType[*boltfile.DamagedError](reason)
	if !ok {
		damage = &boltfile.DamagedError{Path: f.cfg.Path, Reason: reason}
	}

	if f.damage.CompareAndSwap(nil, damage) {
		f.stopped.Store(true)
		f.cfg.Logger.Error("this node's state is damaged", "err", damage, "remedy", model.DamagedStateRunbook,
			"stack", boltfile.StackOf(damage))
	}
}

// Damage returns nil unless the state is known to be damaged. The error matches model.ErrUnavailable, wraps a
// *boltfile.DamagedError, and has a message that may be shown to any client.
func (s *State) Damage() error { return s.applier.damageError() }

func (f *stateFile) damageError() error {
	damage := f.damage.Load()
	if damage == nil {
		return nil
	}

	return &model.UnavailableError{Reason: "this node's state is damaged; " + model.DamagedStateRunbook, Err: damage}
}

// Halted returns nil unless the state applies no more entries, because it is damaged or because an entry has failed.
// The error matches model.ErrUnavailable, and has a message that may be shown to any client. A state that has halted
// without Damage is right as far as it goes, but grows outdated.
func (s *State) Halted() error {
	failed := s.applier.failed.Load()
	if damage := s.Damage(); damage != nil || failed == nil {
		return damage
	}

	reason := fmt.Sprintf("this node has halted at log entry %d; %s", failed.index, model.HaltedStateRunbook)
	return &model.UnavailableError{Reason: reason}
}

// SetDispute records why nobody can tell whether this state is right, or clears that record if reason is nil. A
// disputed state keeps applying entries, but provides no snapshots, and WaitChecked returns the reason.
func (f *stateFile) SetDispute(reason error) { f.dispute.Store(&reason) }

// Dispute returns the reason that was last passed to SetDispute, or nil.
func (s *State) Dispute() error { return s.applier.disputeError() }

func (f *stateFile) disputeError() error {
	if reason := f.dispute.Load(); reason != nil {
		return *reason
	}

	return nil
}

// loadDamaged opens a damaged file for queries only. To prepare for writes, bbolt would read all pages, and crash.
func (f *stateFile) loadDamaged() (applied, accessVersion uint64, err error) {
	f.MarkDamaged(f.cfg.KnownDamage)

	f.db, err = boltfile.OpenUnchecked(f.cfg.Path, &bolt.Options{ReadOnly: true, Timeout: lockTimeout})
	if err != nil {
		return 0, 0, f.cfg.KnownDamage
	}

	err = f.view(func(tx *bolt.Tx) error {
		applied = readNumber(tx, keyApplied)
		accessVersion = readNumber(tx, keyAccess)
		return nil
	})
	if err != nil {
		return 0, 0, errors.Join(f.cfg.KnownDamage, f.db.Close())
	}

	return applied, accessVersion, nil
}

// ReadAppliedIndex returns the index of the last log entry in the closed and possibly damaged state file at path, or 0
// if it can't be read.
func ReadAppliedIndex(path string) (index uint64) {
	_ = boltfile.Catch(func() error {
		return boltfile.View(path, lockTimeout, func(tx *bolt.Tx) error {
			index = readNumber(tx, keyApplied)
			return nil
		})
	})

	return index
}

// OpenSnapshot returns a copy of the state for another node's StageRepair. It fails in the same cases as OpenCopy.
func (m *Machine) OpenSnapshot() (io.ReadCloser, error) { return m.OpenCopy(sha256.New()) }

// StageRepair saves another node's snapshot next to the damaged state file at path, for InstallRepair. It fails, and
// leaves no file behind, if the snapshot is incomplete or damaged, or can't be written.
func StageRepair(path string, snapshot io.Reader) error {
	cfg := Config{Path: path}.withDefaults()
	incoming := &sink{state: &applier{cfg: cfg, budget: new(disk.Budget)}}

	if size, err := io.Copy(incoming, snapshot); err != nil || size == 0 {
		return errors.Join(errors.New("can't save the whole snapshot"), err, incoming.Cancel())
	}
	if err := incoming.Close(); err != nil {
		return err
	}

	db, _, _, err := openFile(path+nextSuffix, false)
	if err != nil {
		return errors.Join(err, os.Remove(path+nextSuffix))
	}
	if err := db.Close(); err != nil {
		return err
	}

	return disk.Rename(path+nextSuffix, path+repairedSuffix)
}

// InstallRepair replaces the closed state file at path with the copy that StageRepair has saved, if there is one. If
// keepDamaged is true, the old file is kept beside it. InstallRepair reports whether this call or an interrupted
// one has replaced the file, in which case the caller must adapt the Raft log and then call FinishRepair. It fails if
// a file can't be created or renamed.
func InstallRepair(path string, keepDamaged bool) (bool, error) {
	if _, err := os.Stat(path + repairedSuffix); errors.Is(err, os.ErrNotExist) {
		_, err := os.Stat(path + replacedSuffix)
		return err == nil, nil
	}

	if err := disk.WriteFile(path+replacedSuffix, func(*os.File) error { return nil }); err != nil {
		return false, err
	}
	if keepDamaged {
		_ = os.Rename(path, path+boltfile.DamagedSuffix) // The repair matters more than the diagnosis.
	}

	if err := disk.Rename(path+repairedSuffix, path); err != nil {
		return false, fmt.Errorf("replace the damaged state: %w", err)
	}

	return true, nil
}

// FinishRepair records that the Raft log fits the repaired state at path. It fails if a file can't be removed.
func FinishRepair(path string) error {
	if err := os.Remove(path + replacedSuffix); err != nil {
		return err
	}

	return disk.SyncDir(filepath.Dir(path))
}
