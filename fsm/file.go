package fsm

import (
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
)

// stateFile is the bbolt file of the state. A snapshot can replace it while queries read it.
type stateFile struct {
	cfg     Config
	budget  *disk.Budget
	stopped atomic.Bool
	fatal   sync.Once

	// swap is held for reading while a transaction begins, and for writing while an installed snapshot replaces the
	// file.
	swap sync.RWMutex
	db   *bolt.DB
}

// initialMmap returns the address space that the file gets when it is opened. A file that outgrows it is mapped again,
// and bbolt first waits for all reads to end. A long copy of the state would then delay every command. 64 GiB cost
// nothing on a 64-bit system without a limit.
func initialMmap() int {
	space := uint64(math.MaxUint)
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_AS, &limit) == nil {
		space = min(space, limit.Cur)
	}
	return int(min(space/32, 64<<30)) // a snapshot maps a second file, and `pier dev` runs three nodes
}

// formatVersion is the version of the file's layout. A release that changes the layout increments it.
const formatVersion = 1

// openFile opens or makes a state file. It also returns the last applied index and the version of Access.
func openFile(path string) (db *bolt.DB, applied, access uint64, err error) {
	for size := initialMmap(); ; size /= 8 {
		db, err = boltfile.Open(path, &bolt.Options{
			Timeout: 5 * time.Second, NoFreelistSync: true, FreelistType: bolt.FreelistMapType, InitialMmapSize: size,
		})
		if size == 0 || !errors.Is(err, syscall.ENOMEM) { // QEMU 7.2 refuses a large mapping, also without a limit
			break
		}
	}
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

// stop makes the state refuse all further log entries. Fatal gets only the first error.
func (f *stateFile) stop(err error) {
	f.stopped.Store(true)
	if f.cfg.Disk != nil && boltfile.IsFault(err) && !boltfile.IsFull(err) {
		f.cfg.Disk.Fail(fmt.Errorf("write the state: %w", err))
		return
	}
	f.fatal.Do(func() { f.cfg.Fatal(fmt.Errorf("the replicated state has stopped: %w", err)) })
}

// view runs a read transaction. The transaction reads the same file until its end, even if a snapshot replaces the
// file. After Close, view returns ErrHalted. A damaged page stops the state.
func (f *stateFile) view(fn func(*bolt.Tx) error) error {
	err := f.tryView(fn)
	if damaged := new(boltfile.DamagedError); errors.As(err, &damaged) {
		f.stop(err)
	}
	return err
}

// tryView is like view, but a damaged page only returns an error, and doesn't stop the state.
func (f *stateFile) tryView(fn func(*bolt.Tx) error) error {
	f.swap.RLock()
	tx, err := f.db.Begin(false)
	f.swap.RUnlock()
	if errors.Is(err, bolterrors.ErrDatabaseNotOpen) {
		return fmt.Errorf("%w: the file is closed", ErrHalted)
	}
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	return boltfile.Guard(f.cfg.Path, func() error { return fn(tx) })
}

// replaceFile makes db the state file, and returns the old one. Closing the old one waits for the queries that still
// read it.
func (f *stateFile) replaceFile(db *bolt.DB) *bolt.DB {
	f.swap.Lock()
	defer f.swap.Unlock()
	old := f.db
	f.db = db
	return old
}
