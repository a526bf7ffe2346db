package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"pier/internal/disk"
)

// Lock fails if another process uses a data directory or a blob directory. The lock ends with the process.
func Lock(dir string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock the directory %s: %w", dir, err)
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		_ = f.Close()
		if errors.Is(err, syscall.EWOULDBLOCK) {
			return nil, fmt.Errorf("another pier process uses the directory %s; stop it first", dir)
		}
		return nil, fmt.Errorf("lock the directory %s: %w", dir, err)
	}
	return f, nil
}

// LockStopped locks the data directory of a stopped node for a command. It returns fs.ErrNotExist if no node has run
// there. It returns a *disk.ForeignError if the directory has other files and no mark.
func LockStopped(dir string) (unlock func() error, err error) {
	if _, err := os.Stat(filepath.Join(dir, "blobs")); err != nil && BlobDir(dir) == dir {
		return nil, fmt.Errorf("no node has run with the data directory %s: %w", dir, err)
	}
	if disk.BackupMark.IsIn(dir) {
		return nil, fmt.Errorf(
			"%s has backups, not a node's data; run `pier restore` to create a data directory from them", dir)
	}
	if err := Claim(dir); err != nil {
		return nil, err
	}
	return LockForCommand(dir)
}

// LockForCommand is like Lock, but unlock also gives the files that the command has made to the directory's owner.
func LockForCommand(dir string) (unlock func() error, err error) {
	lock, err := Lock(dir)
	if err != nil {
		return nil, err
	}
	return func() error { return errors.Join(keepOwner(dir), lock.Close()) }, nil
}

// keepOwner makes the owner of a data directory the owner of all files in it. Root may have run a command that created
// files, but the node runs as another user.
func keepOwner(dir string) error {
	info, err := os.Stat(dir)
	if err != nil {
		return err
	}
	owner, ok := info.Sys().(*syscall.Stat_t)
	if !ok || os.Geteuid() != 0 || owner.Uid == 0 {
		return nil
	}
	root, err := os.OpenRoot(dir) // so that a link made meanwhile can't lead to files elsewhere
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	return fs.WalkDir(root.FS(), ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return root.Lchown(path, int(owner.Uid), int(owner.Gid))
	})
}
