package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"pier/internal/disk"
)

// Lock fails if another process uses a data directory or a blob directory. The lock ends with unlock or with the
// process.
func Lock(dir string) (unlock func() error, err error) {
	f, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock the directory %s: %w", dir, err)
	}
	if err := disk.Lock(f); err != nil {
		_ = f.Close()
		if errors.Is(err, disk.ErrLocked) {
			return nil, fmt.Errorf("another pier process uses the directory %s; stop it first", dir)
		}
		return nil, fmt.Errorf("lock the directory %s: %w", dir, err)
	}
	return sync.OnceValue(func() error { return errors.Join(disk.Unlock(f), f.Close()) }), nil
}

// LockStopped locks the data directory of a stopped node for a command. It returns fs.ErrNotExist if no node has run
// there. It returns a *disk.ForeignError if the directory has other files and no mark.
func LockStopped(dir string) (unlock func() error, err error) {
	if _, err := os.Stat(filepath.Join(dir, "blobs")); err != nil && !disk.DataMark.IsIn(dir) {
		return nil, fmt.Errorf("no node has run with the data directory %s: %w", dir, err)
	}
	if disk.BackupMark.IsIn(dir) {
		return nil, fmt.Errorf(
			"%s has backups, not a node's data; run `pier restore` to create a data directory from them", dir)
	}
	return Open(dir, BlobDir(dir))
}

// Open claims and locks a data directory, see Claim. If root calls it, unlock also gives the new files in both
// directories to their owners, since the node may run as another user. blobDir may be empty.
func Open(dir, blobDir string, allowed ...string) (unlock func() error, err error) {
	finish := disk.KeepOwner(dir)
	if data := finish; blobDir != "" && blobDir != dir {
		blobs := disk.KeepOwner(blobDir)
		finish = func() error { return errors.Join(data(), blobs()) }
	}
	if err := Claim(dir, allowed...); err != nil {
		return nil, errors.Join(err, finish())
	}
	release, err := Lock(dir)
	if err != nil {
		return nil, errors.Join(err, finish())
	}
	return sync.OnceValue(func() error { return errors.Join(finish(), release()) }), nil
}
