package store

import (
	"context"
	"errors"
	"os"

	"github.com/opencontainers/go-digest"
)

// Aside is the folder aside/. A collection hides blobs there, and then asks the state once more whether they may go.
type Aside struct{ s *Store }

// Hide hides the blobs that pick returns true for: until Settle, the store behaves as if it didn't have them. It
// doesn't hide uploaded blobs that aren't linked to a repository yet (see Upload.Linked). So when Hide returns, the
// link of each hidden blob is already in the log.
func (a Aside) Hide(ctx context.Context, pick func(digest.Digest) bool) error {
	a.s.syncAll()
	moved := false
	err := a.s.Walk(ctx, func(d digest.Digest, size int64) error {
		if !pick(d) {
			return nil
		}
		a.s.mu.Lock()
		defer a.s.mu.Unlock()
		if a.s.unsynced[d] != nil { // after a crash, files in aside/ are put back unverified
			return nil
		}
		moved = true
		return a.s.move(d, size, a.s.pathIn("aside", d))
	})
	if !moved {
		return err
	}
	for d := range a.s.Uploads.unlinkedDigests() { // after the walk, since an upload may rely on a file that was there before
		if info, failed := os.Lstat(a.s.pathIn("aside", d)); failed == nil {
			err = errors.Join(err, a.s.putBack(a.s.pathIn("aside", d), d, info.Size()))
		}
	}
	return errors.Join(err, a.s.syncPath(a.s.path("aside")))
}

// Has reports whether a blob was set aside. Settle may put it back.
func (a Aside) Has(d digest.Digest) bool {
	_, err := os.Lstat(a.s.pathIn("aside", d))
	return err == nil
}

// Settle decides about the blobs that were set aside. It puts a blob back if keep returns true. It moves all other
// blobs to removed/, and returns their size in bytes.
func (a Aside) Settle(keep func(digest.Digest) bool) (bytes int64, err error) {
	blobs, err := a.s.list("aside")
	if err != nil || len(blobs) == 0 {
		return 0, err
	}
	for path, d := range blobs {
		info, failed := os.Lstat(path)
		if failed == nil && keep(d) {
			failed = a.s.putBack(path, d, info.Size())
		} else if failed == nil {
			bytes += info.Size()
			failed = os.Rename(path, a.s.movedPath("removed", d))
		}
		err = errors.Join(err, failed)
	}
	return bytes, errors.Join(err, a.s.syncPath(a.s.path("aside")), a.s.syncPath(a.s.path("removed")))
}
