package store

import (
	"errors"
	"os"
	"time"

	"pier/internal/disk"
)

// removedTTL is how long a released blob stays in removed/.
const removedTTL = 24 * time.Hour

// PurgeRemoved removes all files in removed/.
func (s *Store) PurgeRemoved() error { return s.trimRemoved(func(string) bool { return true }) }

// expireRemoved removes files that have been in removed/ for removedTTL.
func (s *Store) expireRemoved() {
	limit := timestamp(s.cfg.Now().Add(-removedTTL))
	_ = s.trimRemoved(func(name string) bool { return name < limit })
}

// trimRemoved deletes files in removed/, the oldest first, until more returns false for the name of the next one. That
// frees their space even while slow clients still read them. These downloads continue if another node has the blob.
func (s *Store) trimRemoved(more func(name string) bool) error {
	files, err := os.ReadDir(s.path("removed")) // ordered by name, so by time: see movedPath
	for _, e := range files {
		if _, ok := blobOf("removed", e); !ok {
			continue
		}
		if !more(e.Name()) {
			break
		}
		if failed := disk.Free(s.path("removed", e.Name())); !errors.Is(failed, os.ErrNotExist) { // else it is gone already
			err = errors.Join(err, failed)
		}
	}
	return err
}
