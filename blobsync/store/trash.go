package store

import (
	"errors"
	"os"
	"time"
)

// trashTTL is how long a released blob stays in the trash.
const trashTTL = 24 * time.Hour

// EmptyTrash removes all files in the trash.
func (s *Store) EmptyTrash() error { return s.trimTrash(func(string) bool { return true }) }

// expireTrash removes files that have been in the trash for trashTTL.
func (s *Store) expireTrash() {
	limit := timestamp(s.cfg.Now().Add(-trashTTL))
	_ = s.trimTrash(func(name string) bool { return name < limit })
}

// trimTrash removes files from the trash, the oldest first, until more returns false for the name of the next one.
func (s *Store) trimTrash(more func(name string) bool) error {
	files, err := os.ReadDir(s.path("trash")) // ordered by name, so by time: see movedPath
	for _, e := range files {
		if !more(e.Name()) {
			break
		}
		if failed := removeFile(s.path("trash", e.Name())); !errors.Is(failed, os.ErrNotExist) { // else it is gone already
			err = errors.Join(err, failed)
		}
	}
	return err
}

// removeFile removes a file. Truncating it frees its space even while slow clients still read it. Their downloads
// continue if another node has the blob.
func removeFile(path string) error {
	_ = os.Truncate(path, 0)
	return os.Remove(path)
}
