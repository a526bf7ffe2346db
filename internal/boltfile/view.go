package boltfile

import (
	"errors"
	"os"
	"syscall"
	"time"

	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
)

// View opens a file for reading, calls fn in a transaction, and closes the file. It waits for a writer's lock until the
// timeout, or forever if that is 0. It returns a *DamagedError if bbolt can't open the file for another reason.
func View(path string, timeout time.Duration, fn func(*bolt.Tx) error) (err error) {
	var f *os.File
	db, err := bolt.Open(path, 0o600, &bolt.Options{
		Timeout: timeout, ReadOnly: true,
		OpenFile: func(name string, flag int, mode os.FileMode) (_ *os.File, err error) {
			f, err = os.OpenFile(name, flag, mode)
			return f, err
		},
	})
	if errors.Is(err, bolterrors.ErrTimeout) {
		return err
	}
	if err != nil {
		return &DamagedError{Path: path, Reason: err}
	}
	// bbolt v1.5.0 closes a read-only file without unlocking it. A child process that is just starting has a copy of the
	// file, and would keep the lock.
	defer func() { err = errors.Join(err, syscall.Flock(int(f.Fd()), syscall.LOCK_UN), db.Close()) }()
	return db.View(fn)
}
