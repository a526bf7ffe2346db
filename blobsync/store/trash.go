package store

import (
	"errors"
	"os"
	"strconv"
	"strings"
	"time"
)

// EmptyTrash removes all files in the trash.
func (s *Store) EmptyTrash() error {
	trash, err := os.ReadDir(s.path("trash"))
	for _, e := range trash {
		if gone := removeFile(s.path("trash", e.Name())); !errors.Is(gone, os.ErrNotExist) { // else it is gone already
			err = errors.Join(err, gone)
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

// expireTrash removes files that have been in the trash for trashTTL.
func (s *Store) expireTrash() {
	trash, _ := os.ReadDir(s.path("trash"))
	for _, e := range trash {
		released, _, _ := strings.Cut(e.Name(), "-")
		ns, _ := strconv.ParseInt(released, 10, 64)
		if s.cfg.Now().Sub(time.Unix(0, ns)) > trashTTL {
			_ = removeFile(s.path("trash", e.Name()))
		}
	}
}

// trashTTL is how long a released blob stays in the trash.
const trashTTL = 24 * time.Hour
