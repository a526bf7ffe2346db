package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"pier/internal/disk"
)

const lockFile = "lock"

// Lock takes an exclusive lock on a data directory or a blob directory, and fails at once if another process holds it.
// The lock is released when unlock is called or the process exits. It is safe to call unlock more than once.
func Lock(dir string) (unlock func() error, err error) {
	f, err := os.OpenFile(filepath.Join(dir, lockFile), os.O_CREATE|os.O_RDWR, 0o600)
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

	return sync.OnceValue(func() error {
		return errors.Join(disk.Unlock(f), f.Close())
	}), nil
}

// LockStopped locks the existing data directory of a stopped node, so that a command can work on its files.
//
// LockStopped returns fs.ErrNotExist if no node has ever run in dir, and fails if dir holds backups instead of a node's
// data. Otherwise it behaves like Open. If the process runs as root, it acts as the directory's owner until unlock is
// called; see disk.BecomeOwner.
func LockStopped(dir string) (unlock func() error, err error) {
	_, err = os.Stat(filepath.Join(dir, "blobs"))
	if err != nil && !disk.DataMark.IsIn(dir) {
		return nil, fmt.Errorf("no node has run with the data directory %s: %w", dir, err)
	}

	if disk.BackupMark.IsIn(dir) {
		return nil, fmt.Errorf(
			"%s has backups, not a node's data; run `pier backup restore` to create a data directory from them", dir)
	}

	becomeRoot := disk.BecomeOwner(dir)

	release, err := Open(dir, BlobDir(dir))
	if err != nil {
		return nil, errors.Join(err, becomeRoot())
	}

	return sync.OnceValue(func() error {
		return errors.Join(release(), becomeRoot())
	}), nil
}

// Open prepares a data directory for use by calling Claim and then Lock, and fails if either of them does. The names in
// allowed are passed to Claim. blobDir is empty if the node has no separate blob directory.
//
// If the process runs as root, unlock also changes the owner of each new file in the two directories to the owner of
// that directory, because the node may run as another user. Open then also returns the errors of disk.CheckLinks.
func Open(dir, blobDir string, allowed ...string) (unlock func() error, err error) {
	if err := disk.CheckLinks(dir, allowed...); err != nil {
		return nil, err
	}
	if blobDir != dir {
		if err := disk.CheckLinks(blobDir); err != nil {
			return nil, err
		}
	}

	restoreOwners := keepOwners(dir, blobDir)

	if err := Claim(dir, allowed...); err != nil {
		return nil, errors.Join(err, restoreOwners())
	}

	release, err := Lock(dir)
	if err != nil {
		return nil, errors.Join(err, restoreOwners())
	}

	return sync.OnceValue(func() error {
		return errors.Join(restoreOwners(), release())
	}), nil
}

// CheckReopen returns an error if the node that is running in the data directory current couldn't start again with dir
// and blobDir. It makes the checks of Open and ClaimBlobDir, but changes and locks nothing.
func CheckReopen(current, dir, blobDir string) error {
	if dir != current && !isSame(dir, current) {
		return fmt.Errorf("data-dir is now %s, but this node keeps its data in %s", dir, current)
	}

	if _, err := os.Stat(dir); err != nil {
		return err
	}
	if err := disk.CheckClaim(dir, disk.DataMark); err != nil {
		return err
	}

	plan, err := planBlobDir(dir, blobDir)
	if err != nil {
		return err
	}
	if plan.needsPairing {
		return disk.CheckClaim(plan.path, disk.StoreMark, blobDirNames()...)
	}

	for _, path := range []string{dir, plan.path, filepath.Join(dir, lockFile), filepath.Join(plan.path, lockFile)} {
		if err := disk.CheckPermission(path); err != nil {
			return err
		}
	}

	return nil
}

// keepOwners applies disk.KeepOwner to the data directory, and to the blob directory if that is a separate one.
func keepOwners(dataDir, blobDir string) (restore func() error) {
	restoreData := disk.KeepOwner(dataDir)
	if blobDir == "" || blobDir == dataDir {
		return restoreData
	}

	restoreBlobs := disk.KeepOwner(blobDir)
	return func() error { return errors.Join(restoreData(), restoreBlobs()) }
}
