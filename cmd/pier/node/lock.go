package node

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

// lockDirectory fails if another process uses the data directory. The lock ends with the process.
func lockDirectory(dir string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock the data directory: %w", err)
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		_ = f.Close()
		if errors.Is(err, syscall.EWOULDBLOCK) {
			return nil, fmt.Errorf("another pier process uses the data directory %s; stop it first", dir)
		}
		return nil, fmt.Errorf("lock the data directory: %w", err)
	}
	return f, nil
}

// lockExisting locks the data directory of a node. It fails if the directory lacks the file, because then no node has
// run there.
func lockExisting(dir, file string) (*os.File, error) {
	if _, err := os.Stat(filepath.Join(dir, file)); err != nil {
		return nil, fmt.Errorf("no node has run with the data directory %s: %w", dir, err)
	}
	if _, err := os.Stat(filepath.Join(dir, "points")); err == nil {
		return nil, fmt.Errorf(
			"%s has backups, not a node's data; run `pier restore` to create a data directory from them", dir)
	}
	return lockDirectory(dir)
}
