package fsm

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"pier/internal/boltfile"
	"pier/internal/disk"
	"pier/internal/model"
)

// lockTimeout is how long Open waits for another process to close the file.
const lockTimeout = 5 * time.Second

// stateFile is the bbolt file that holds the state. A snapshot can replace the file while queries are running.
type stateFile struct {
	cfg     Config
	budget  *disk.Budget
	stopped atomic.Bool
	fatal   sync.Once
	check   *fileCheck
	tracked *disk.TrackedFile

	damage     atomic.Pointer[boltfile.DamagedError] // see MarkDamaged
	dispute    atomic.Pointer[error]                 // see SetDispute
	failed     atomic.Pointer[entryError]            // see Halted
	unreadable atomic.Bool                           // see begin

	// swap guards db. It is read-locked to begin a transaction, and write-locked to replace the file with a snapshot.
	swap sync.RWMutex
	db   *bolt.DB
}

// initialMmap returns how many bytes of address space to map when the file is opened. If the file outgrows its mapping,
// bbolt waits for all read transactions before it remaps the file, so copying a large snapshot would block all
// commands. Mapping 64 GiB costs nothing on a 64-bit system whose address space isn't limited.
func initialMmap() int {
	addressSpace := uint64(math.MaxUint)

	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_AS, &limit); err == nil {
		addressSpace = min(addressSpace, limit.Cur)
	}

	// Take only a fraction of the address space: installing a snapshot maps a second file, and `pier dev` runs three nodes
	// in one process.
	return int(min(addressSpace/32, 64<<30))
}

// openFile opens or creates a state file, and checks it. It also returns the index of the last applied log entry and
// the version of the access rules.
func openFile(path string, ignoreChecksum bool) (db *bolt.DB, applied, accessVersion uint64, err error) {
	db, err = openBolt(path, boltfile.Open)
	if err != nil {
		return nil, 0, 0, fmt.Errorf("open the state file %s: %w", path, err)
	}

	if err := checkRecords(context.Background(), db); err != nil && !ignoreChecksum {
		return nil, 0, 0, errors.Join(err, db.Close())
	}

	applied, accessVersion, err = prepareFile(db)
	if err != nil {
		_ = db.Close()
		return nil, 0, 0, err
	}

	return db, applied, accessVersion, nil
}

// prepareFile creates any missing tables. It returns the index of the last applied log entry and the version of the
// access rules.
func prepareFile(db *bolt.DB) (applied, accessVersion uint64, err error) {
	prepare := func(tx *bolt.Tx) error {
		for _, name := range slices.Concat(sharedTables, repoTables) {
			if _, err := tx.CreateBucketIfNotExists(name); err != nil {
				return err
			}
		}

		if storedLevel(tx) > Level {
			return ErrNewerState
		}

		applied = readNumber(tx, keyApplied)
		accessVersion = readNumber(tx, keyAccess)
		return nil
	}

	if err := boltfile.Guard(db.Path(), func() error { return db.Update(prepare) }); err != nil {
		return 0, 0, fmt.Errorf("prepare the state file: %w", err)
	}

	return applied, accessVersion, nil
}

// openBolt opens a bbolt file, and retries with smaller memory mappings if the system refuses a large one. QEMU 7.2
// does that even if the address space isn't limited.
func openBolt(path string, open func(string, *bolt.Options) (*bolt.DB, error)) (*bolt.DB, error) {
	for size := initialMmap(); ; size /= 8 {
		db, err := open(path, &bolt.Options{
			Timeout:         lockTimeout,
			NoFreelistSync:  true,
			FreelistType:    bolt.FreelistMapType,
			InitialMmapSize: size,
		})
		if size == 0 || !errors.Is(err, syscall.ENOMEM) {
			return db, err
		}
	}
}

// stop makes the state refuse all further log entries. It reports a disk fault to Config.Disk. Other errors go to
// Config.Fatal, which is called only once.
func (f *stateFile) stop(err error) {
	f.stopped.Store(true)

	if f.cfg.Disk != nil && boltfile.IsFault(err) && !boltfile.IsFull(err) {
		f.cfg.Disk.Fail(fmt.Errorf("write the state: %w", err))
		return
	}

	if failed, ok := errors.AsType[*entryError](err); ok {
		f.failed.Store(failed)
		f.cfg.Logger.Error("this node can't apply a log entry, and will only serve pulls",
			"index", failed.index, "command", failed.command, "err", failed.cause,
			"remedy", model.HaltedStateRunbook, "stack", boltfile.StackOf(err))
	}

	f.fatal.Do(func() {
		f.cfg.Fatal(fmt.Errorf("the replicated state has stopped: %w", err))
	})
}

// view runs fn in a read transaction, which keeps reading the same file even if a snapshot replaces it. If fn panics,
// only this call fails, with a *boltfile.PanicError. After Close, view returns ErrHalted.
func (f *stateFile) view(fn func(*bolt.Tx) error) error {
	tx, err := f.begin(false)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()

	err = boltfile.Catch(func() error { return fn(tx) })

	// Known damage explains a panic, and would fill the log with stacks.
	if stack := boltfile.StackOf(err); stack != "" && f.damage.Load() == nil {
		f.cfg.Logger.Error("a query of the state has panicked; unless the file turns out to be damaged, this is a bug",
			"err", err, "stack", stack)
		f.cfg.QueryPanicked()
	}

	return err
}

// begin starts a transaction. It returns ErrHalted after Close.
//
// If neither meta page can be read, bbolt v1.5.0 panics with a lock held, and every further use of the database would
// block forever, including Close. begin then reports ErrUnreadable to Config.Fatal, and returns it from then on.
func (f *stateFile) begin(writable bool) (tx *bolt.Tx, err error) {
	if f.unreadable.Load() {
		return nil, ErrUnreadable
	}

	f.swap.RLock()
	defer f.swap.RUnlock()

	err = boltfile.Guard(f.cfg.Path, func() error {
		tx, err = f.db.Begin(writable)
		return err
	})
	if errors.Is(err, bolterrors.ErrDatabaseNotOpen) {
		return nil, fmt.Errorf("%w: the file is closed", ErrHalted)
	}
	if boltfile.StackOf(err) != "" {
		f.unreadable.Store(true)
		f.cfg.Fatal(fmt.Errorf("%w: %w", ErrUnreadable, err))
		return nil, ErrUnreadable
	}

	return tx, err
}

// replaceFile switches new queries to db and returns the old database. The caller must close the old database, which
// blocks until the queries that are still reading it have finished.
func (f *stateFile) replaceFile(db *bolt.DB) *bolt.DB {
	f.swap.Lock()
	defer f.swap.Unlock()

	old := f.db
	f.db = db
	return old
}

// CheckFileInPlace returns an error if the state file was deleted, replaced or made inaccessible while it was open.
// Unlike Verify, it is cheap. Callers can test for fs.ErrPermission.
func (s *State) CheckFileInPlace() error {
	if s.Damage() != nil {
		return nil // The repair replaces the file anyway.
	}

	if err := s.applier.tracked.Check(); err != nil {
		return err
	}

	applied := s.AppliedIndex()
	stored, err := s.query(func(tx *bolt.Tx) (uint64, error) { return readNumber(tx, keyApplied), nil })
	if err == nil && stored < applied {
		return fmt.Errorf("%s was overwritten with an older copy", s.applier.cfg.Path)
	}

	return nil
}
