package boltfile

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"

	bolt "go.etcd.io/bbolt"
)

// DeferredCheck does the work of Check while the database is in use.
//
// It holds a read transaction from before the first write, so bbolt reuses none of the pages that were in use when the
// file was opened. Writes can therefore neither confuse the check nor hide damage from it, and a damaged page header
// can't make them overwrite other pages.
type DeferredCheck struct {
	tx   *bolt.Tx
	walk *walk
}

// DeferCheck prepares the check of a database that hasn't been written to since it was opened. The caller must call
// Run, because the database can neither be closed nor outgrow its memory mapping until Run has returned. DeferCheck
// fails if the file can't be mapped, and returns a *DamagedError if it is truncated.
func DeferCheck(db *bolt.DB) (*DeferredCheck, error) {
	f, err := os.Open(db.Path())
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()

	data, err := mapFile(f)
	if err != nil {
		return nil, err
	}

	tx, err := db.Begin(false)
	if err != nil {
		return nil, errors.Join(err, syscall.Munmap(data))
	}

	check := &DeferredCheck{tx: tx}
	err = Guard(db.Path(), func() (err error) {
		check.walk, err = newWalk(tx, data)
		return err
	})
	if err != nil {
		return nil, errors.Join(err, tx.Rollback(), syscall.Munmap(data))
	}

	return check, nil
}

// Run checks the database as it was when DeferCheck was called. It returns a *DamagedError if the file is corrupt, and
// the context's error if ctx ends first. Call it only once.
func (c *DeferredCheck) Run(ctx context.Context) error {
	defer func() {
		_ = c.tx.Rollback()
		_ = syscall.Munmap(c.walk.data)
	}()

	return Guard(c.walk.path, func() error { return c.walk.run(ctx) })
}

// mapFile maps a whole file for reading. The file must not be empty.
func mapFile(f *os.File) ([]byte, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}

	data, err := syscall.Mmap(int(f.Fd()), 0, int(info.Size()), syscall.PROT_READ, syscall.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("map %s: %w", f.Name(), err)
	}

	return data, nil
}
