package store

import (
	"errors"
	"os"
	"time"

	"pier/internal/disk"
)

// removedTTL is how long a file stays in removed/ if its space isn't needed sooner.
const removedTTL = 24 * time.Hour

// Removed manages the removed/ directory, where the files of removed blobs wait until they are deleted for good.
type Removed struct{ s *files }

// Purge deletes all blob files in removed/ now. If a file can't be deleted, Purge continues, and returns all errors.
func (r Removed) Purge() error {
	return r.trim(func(string) bool { return true })
}

// bytes returns the total size of the blob files in removed/, as far as they can be listed.
func (r Removed) bytes() (total int64) {
	entries, _ := os.ReadDir(r.s.path("removed"))
	for _, entry := range entries {
		if _, isBlob := blobOf("removed", entry); !isBlob {
			continue
		}
		if info, err := entry.Info(); err == nil {
			total += info.Size()
		}
	}

	return total
}

// expire removes files that have been in removed/ for removedTTL.
func (r Removed) expire() error {
	limit := timestamp(time.Now().Add(-removedTTL))
	return r.trim(func(name string) bool { return name < limit })
}

// trim deletes files in removed/, oldest first, until shouldDelete returns false for a file's name. The space is freed
// even if slow clients are still reading a file. Their pulls continue from another node that has the blob.
func (r Removed) trim(shouldDelete func(name string) bool) error {
	// ReadDir sorts by name, and each name begins with the time of the removal.
	entries, err := os.ReadDir(r.s.path("removed"))
	for _, entry := range entries {
		if _, isBlob := blobOf("removed", entry); !isBlob {
			continue
		}
		if !shouldDelete(entry.Name()) {
			break
		}

		freeErr := disk.Free(r.s.path("removed", entry.Name()))
		if !errors.Is(freeErr, os.ErrNotExist) {
			err = errors.Join(err, freeErr)
		}
	}

	return err
}
