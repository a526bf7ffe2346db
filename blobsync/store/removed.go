package store

import (
	"errors"
	"os"
	"time"

	"pier/internal/disk"
)

// removedTTL is how long a released blob stays in removed/.
const removedTTL = 24 * time.Hour

// Removed is the folder removed/, where the files of released blobs wait until they are deleted.
type Removed struct{ s *files }

// Purge removes all files in removed/.
func (r Removed) Purge() error { return r.trim(func(string) bool { return true }) }

// expire removes files that have been in removed/ for removedTTL.
func (r Removed) expire() {
	limit := timestamp(time.Now().Add(-removedTTL))
	_ = r.trim(func(name string) bool { return name < limit })
}

// trim deletes files in removed/, the oldest first, until more returns false for the name of the next one. That
// frees their space even while slow clients still read them. These downloads continue if another node has the blob.
func (r Removed) trim(more func(name string) bool) error {
	files, err := os.ReadDir(r.s.path("removed")) // ordered by name, so by time: see movedPath
	for _, e := range files {
		if _, ok := blobOf("removed", e); !ok {
			continue
		}
		if !more(e.Name()) {
			break
		}
		if failed := disk.Free(r.s.path("removed", e.Name())); !errors.Is(failed, os.ErrNotExist) { // else it is gone already
			err = errors.Join(err, failed)
		}
	}
	return err
}
