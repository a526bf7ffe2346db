package store

import (
	"context"
	"errors"
	"io/fs"
	"os"

	"github.com/opencontainers/go-digest"
)

// SetAside hides the blobs that pick returns true for: until Settle, the store behaves as if it didn't have them. It
// doesn't hide uploaded blobs that aren't linked to a repository yet (see Upload.Linked). So when SetAside returns, the
// link of each hidden blob is already in the log.
func (s *Store) SetAside(ctx context.Context, pick func(digest.Digest) bool) error {
	s.syncAll()
	moved := false
	err := s.Walk(ctx, func(d digest.Digest, size int64) error {
		if !pick(d) {
			return nil
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.unsynced[d] != nil { // after a crash, files in aside/ are put back unverified
			return nil
		}
		moved = true
		return s.move(d, size, s.pathIn("aside", d))
	})
	if !moved {
		return err
	}
	for d := range s.Uploads.targets() { // after the walk, since an upload may rely on a file that was there before
		if info, failed := os.Lstat(s.pathIn("aside", d)); failed == nil {
			err = errors.Join(err, s.putBack(s.pathIn("aside", d), d, info.Size()))
		}
	}
	return errors.Join(err, s.syncPath(s.path("aside")))
}

// IsAside reports whether a blob was set aside. Settle may put it back.
func (s *Store) IsAside(d digest.Digest) bool {
	_, err := os.Lstat(s.pathIn("aside", d))
	return err == nil
}

// Settle decides about the blobs that were set aside. It puts a blob back if keep returns true. It moves all other
// blobs to removed/, and returns their size in bytes.
func (s *Store) Settle(keep func(digest.Digest) bool) (bytes int64, err error) {
	blobs, err := s.list("aside")
	if err != nil || len(blobs) == 0 {
		return 0, err
	}
	for path, d := range blobs {
		info, failed := os.Lstat(path)
		if failed == nil && keep(d) {
			failed = s.putBack(path, d, info.Size())
		} else if failed == nil {
			bytes += info.Size()
			failed = os.Rename(path, s.movedPath("removed", d))
		}
		err = errors.Join(err, failed)
	}
	return bytes, errors.Join(err, s.syncPath(s.path("aside")), s.syncPath(s.path("removed")))
}

// putBack moves a blob's file back to blobs/. If the blob was stored again meanwhile, putBack removes the old file.
func (s *Store) putBack(path string, d digest.Digest, size int64) error {
	s.sync(d) // a new file may turn out to be lost
	_, err := s.install(path, d, size)
	s.sync(d)
	if errors.Is(err, fs.ErrExist) && !s.isMissing(d) && !s.isUnsynced(d) {
		return os.Remove(path)
	}
	return err
}
