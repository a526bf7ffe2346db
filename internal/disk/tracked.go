package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// TrackedFile notices when a database that the process keeps open is deleted or replaced. Writes to such a file still
// succeed, but the next start won't find them. TrackedFile never opens the file, so it can't disturb a lock. It is safe
// for concurrent use.
type TrackedFile struct {
	path string

	mu     sync.RWMutex
	opened fs.FileInfo
}

// Track starts tracking the file that the caller has just opened at path. The file must never shrink.
func Track(path string) *TrackedFile {
	opened, _ := os.Stat(path) // Check reports a file that is already gone.
	return &TrackedFile{path: path, opened: opened}
}

// ReplaceWith renames the file at from to the tracked path, and tracks that file instead. It fails like os.Rename.
func (f *TrackedFile) ReplaceWith(from string) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	next, err := os.Stat(from)
	if err != nil {
		return err
	}
	if err := os.Rename(from, f.path); err != nil {
		return err
	}

	f.opened = next
	return nil
}

// Check returns an error unless a new process could open the same file. Callers can test for fs.ErrPermission.
func (f *TrackedFile) Check() error {
	if !f.mu.TryRLock() {
		return nil // ReplaceWith is putting a file there, which may take long on a failing disk.
	}
	defer f.mu.RUnlock()

	current, err := os.Stat(f.path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%s is missing", f.path)
	case err != nil:
		return err
	case !os.SameFile(f.opened, current) || current.Size() < f.opened.Size():
		return fmt.Errorf("%s was replaced", f.path)
	}

	return CheckPermission(f.path)
}

// CheckPermission returns an error that matches fs.ErrPermission if this process may not read and write path. It
// ignores all other faults, such as a missing file.
func CheckPermission(path string) error {
	err := unix.Faccessat(unix.AT_FDCWD, path, unix.R_OK|unix.W_OK, unix.AT_EACCESS)
	if errors.Is(err, fs.ErrPermission) {
		return &fs.PathError{Op: "access", Path: path, Err: err}
	}

	return nil
}
