package disk

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
)

// ProbeFile is the name of the file that ProbeFolders writes.
const ProbeFile = "pier-probe"

// ProbeFolders writes a file in the first folder and syncs it. It renames the file into each of the other folders,
// syncs the last folder, and removes the file.
func ProbeFolders(folders ...string) error {
	path := filepath.Join(folders[0], ProbeFile)
	f, err := Create(path)
	if err != nil {
		return err
	}
	if _, err = f.Write(make([]byte, 4<<10)); err == nil {
		err = f.Sync()
	}
	err = errors.Join(err, f.Close())
	for _, folder := range folders[1:] {
		if next := filepath.Join(folder, ProbeFile); err == nil {
			if err = os.Rename(path, next); err == nil {
				path = next
			}
		}
	}
	if err == nil {
		err = SyncDir(filepath.Dir(path))
	}
	if failed := os.Remove(path); err == nil {
		err = failed
	}
	return err
}

// SameFileSystem reports whether two directories are on one file system.
func SameFileSystem(a, b string) bool {
	var x, y syscall.Stat_t
	return syscall.Stat(a, &x) == nil && syscall.Stat(b, &y) == nil && x.Dev == y.Dev
}
