package fsm

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"pier/internal/boltfile"
)

// Config holds the settings. Only Path is required.
type Config struct {
	Path string
	// Fatal is called once if the state can't apply an entry, for example after a failed write. From then on Raft gets
	// ErrHalted in place of each answer, and the process should end.
	Fatal func(error)
	// LeaveOut is called for each command that restores a damaged manifest. The state then refuses the command. If
	// LeaveOut is nil, the state stops instead, because other nodes can apply the command.
	LeaveOut func(error)
	// MakeRoom is called when the disk is full, and reports whether to try again. If wait is true, it blocks until there
	// may be space (true), or until the process ends (false).
	MakeRoom func(wait bool) bool
}

// State is the replicated state. One goroutine, Raft's, applies entries; queries may run at the same time. It has many
// methods, since each query is a method.
type State struct {
	cfg Config
	progress
	access  atomic.Uint64 // see AccessVersion
	stopped atomic.Bool
	waits   atomic.Bool // see WaitsForSpace
	nodes   atomic.Pointer[cachedNodes]

	writing sync.Mutex
	open    *uncommitted // nil: all that was applied can be read
	due     *time.Timer  // calls commitDue
	queued  atomic.Bool  // a call of commitDue waits for the lock
	waiting atomic.Int64 // callers of WaitApplied

	// swap is held for reading while a transaction begins, and for writing while an installed snapshot replaces the
	// file.
	swap sync.RWMutex
	db   *bolt.DB

	received atomic.Pointer[raft.SnapshotMeta] // the last snapshot from a leader
}

// Open opens the state file, or makes it. If another process holds the file, it returns an error after five seconds.
func Open(cfg Config) (*State, error) {
	if cfg.Fatal == nil {
		cfg.Fatal = func(error) {}
	}
	if cfg.MakeRoom == nil {
		cfg.MakeRoom = func(bool) bool { return false }
	}
	if err := removeLeftovers(cfg.Path); err != nil {
		return nil, err
	}
	db, applied, access, err := openFile(cfg.Path)
	if err != nil {
		return nil, err
	}
	s := &State{cfg: cfg, db: db, progress: progress{applied: applied, from: applied, changed: make(chan struct{})}}
	s.access.Store(access)
	s.due = time.AfterFunc(commitPause, s.commitDue)
	return s, nil
}

// initialMmap is the address space that the file gets when it is opened. A file that outgrows it is mapped again, and
// bbolt first waits for all reads to end. A long copy of the state would then delay every command. A hundred GiB cost
// nothing on a 64-bit system.
const initialMmap = 100 << 30

// formatVersion is the version of the file's layout. A release that changes the layout increments it.
const formatVersion = 1

// openFile opens or makes a state file. It also returns the last applied index and the version of Access.
func openFile(path string) (db *bolt.DB, applied, access uint64, err error) {
	db, err = boltfile.Open(path, &bolt.Options{
		Timeout: 5 * time.Second, NoFreelistSync: true, FreelistType: bolt.FreelistMapType,
		InitialMmapSize: initialMmap,
	})
	if err != nil {
		return nil, 0, 0, fmt.Errorf("open the state file %s: %w", path, err)
	}
	err = db.Update(func(tx *bolt.Tx) error {
		for _, name := range slices.Concat(sharedBuckets, repoBuckets) {
			if _, err := tx.CreateBucketIfNotExists(name); err != nil {
				return err
			}
		}
		if readNumber(tx, keyFormat) > formatVersion {
			return ErrNewerState
		}
		applied, access = readNumber(tx, keyApplied), readNumber(tx, keyAccess)
		return nil
	})
	if err != nil {
		_ = db.Close()
		return nil, 0, 0, fmt.Errorf("prepare the state file: %w", err)
	}
	return db, applied, access, nil
}

// Close waits for running queries and closes the file.
func (s *State) Close() error {
	s.writing.Lock()
	defer s.writing.Unlock()
	s.due.Stop()
	if s.open != nil {
		_, _ = s.commitOnce() // if it fails, Raft applies the entries again after the next start
	}
	s.swap.Lock()
	defer s.swap.Unlock()
	s.db.NoFreelistSync = false
	_ = s.db.Update(func(*bolt.Tx) error { return nil }) // writes the list of free pages, for a faster Open
	return s.db.Close()
}

// Size returns the size of the state in bytes, with the free pages of its file. A copy for another node has this size.
func (s *State) Size() int64 {
	size, _ := query(s, func(tx *bolt.Tx) (int64, error) { return tx.Size(), nil })
	return size
}

// Time returns the state's time: the latest time stamp of a leader. Invites expire by it.
func (s *State) Time() (time.Time, error) {
	return query(s, func(tx *bolt.Tx) (time.Time, error) {
		return time.UnixMilli(int64(readNumber(tx, keyTime))), nil
	})
}

// Term returns the term of the last applied entry.
func (s *State) Term() (uint64, error) {
	return query(s, func(tx *bolt.Tx) (uint64, error) { return readNumber(tx, keyTerm), nil })
}

// StoreConfiguration stores a Raft configuration. Raft itself passes its configurations to ApplyBatch instead.
func (s *State) StoreConfiguration(index uint64, cfg raft.Configuration) {
	s.Apply(&raft.Log{Index: index, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(cfg)})
}

// WaitApplied waits until the command or configuration at index can be read.
func (s *State) WaitApplied(ctx context.Context, index uint64) error {
	if s.AppliedIndex() >= index {
		return nil
	}
	s.waiting.Add(1)
	defer s.waiting.Add(-1)
	s.due.Reset(0)
	return s.waitFor(ctx, index)
}

// stop makes the state refuse all further log entries. Only the first call reports its error.
func (s *State) stop(err error) {
	if !s.stopped.Swap(true) {
		s.cfg.Fatal(fmt.Errorf("the replicated state has stopped: %w", err))
	}
}

// view runs a read transaction. The transaction reads the same file until its end, even if a snapshot replaces the
// file. After Close, view returns ErrHalted. A damaged page stops the state.
func (s *State) view(fn func(*bolt.Tx) error) error {
	err := s.tryView(fn)
	if damaged := new(boltfile.DamagedError); errors.As(err, &damaged) {
		s.stop(err)
	}
	return err
}

// tryView is like view, but a damaged page only returns an error, and doesn't stop the state.
func (s *State) tryView(fn func(*bolt.Tx) error) error {
	s.swap.RLock()
	tx, err := s.db.Begin(false)
	s.swap.RUnlock()
	if errors.Is(err, bolterrors.ErrDatabaseNotOpen) {
		return fmt.Errorf("%w: the file is closed", ErrHalted)
	}
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	return boltfile.Guard(s.cfg.Path, func() error { return fn(tx) })
}

// query returns what read finds in a read transaction.
func query[T any](s *State, read func(*bolt.Tx) (T, error)) (out T, err error) {
	err = s.view(func(tx *bolt.Tx) error {
		var err error
		out, err = read(tx)
		return err
	})
	return out, err
}
