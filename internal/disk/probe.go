package disk

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
)

// ProbeFile is the name of the file that ProbeFolders writes.
const ProbeFile = "pier-probe"

// ProbeFolders tests the file operations that a push relies on. It writes and syncs a small file in the first folder,
// renames the file into each of the other folders in turn, syncs the last folder, and removes the file. It returns the
// first error.
func ProbeFolders(folders ...string) (err error) {
	path := filepath.Join(folders[0], ProbeFile)
	f, err := Create(path)
	if err != nil {
		return err
	}

	defer func() {
		removeErr := os.Remove(path)
		if err == nil {
			err = removeErr
		}
	}()

	if _, err := f.Write(make([]byte, 4<<10)); err != nil {
		return errors.Join(err, f.Close())
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return err
	}

	for _, folder := range folders[1:] {
		next := filepath.Join(folder, ProbeFile)
		if err := os.Rename(path, next); err != nil {
			return err
		}
		path = next
	}

	return SyncDir(filepath.Dir(path))
}

// SameFileSystem reports whether two directories are on the same file system. It returns false if either is
// inaccessible.
func SameFileSystem(a, b string) bool {
	var statA, statB syscall.Stat_t
	if syscall.Stat(a, &statA) != nil || syscall.Stat(b, &statB) != nil {
		return false
	}

	return statA.Dev == statB.Dev
}
