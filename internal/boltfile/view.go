package boltfile

import (
	"errors"
	"os"
	"time"

	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"pier/internal/disk"
)

// View opens a database file read-only, calls fn in a transaction, closes the file, and returns fn's error.
//
// If a writer has locked the file, View waits for up to timeout and then returns bbolt's ErrTimeout. A timeout of 0
// means no limit. Any other failure to open the file is reported as a *DamagedError.
func View(path string, timeout time.Duration, fn func(*bolt.Tx) error) (err error) {
	var file *os.File
	db, err := bolt.Open(path, 0o600, &bolt.Options{
		Timeout:  timeout,
		ReadOnly: true,
		OpenFile: func(name string, flag int, mode os.FileMode) (_ *os.File, err error) {
			file, err = os.OpenFile(name, flag, mode)
			return file, err
		},
	})
	if errors.Is(err, bolterrors.ErrTimeout) {
		return err
	}
	if err != nil {
		return &DamagedError{Path: path, Reason: err}
	}

	// bbolt v1.5.0 closes a read-only file without unlocking it. A child process that has been forked but hasn't called
	// exec yet shares the file descriptor, and would keep the lock alive.
	defer func() {
		unlockErr := disk.Unlock(file)
		err = errors.Join(err, unlockErr, db.Close())
	}()

	return db.View(fn)
}
