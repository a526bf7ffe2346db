package store

import (
	"context"
	"errors"
	"os"
	"slices"

	"github.com/opencontainers/go-digest"
)

// Aside manages the aside/ directory. Garbage collection first hides blobs there, and then checks against the latest
// replicated state whether they can really be removed.
type Aside struct{ s *Store }

// Find walks all files, and returns the blobs for which pick returns true, apart from uploads that aren't linked yet.
// If ctx ends or a directory can't be read, it returns the blobs found so far along with the error.
func (a Aside) Find(ctx context.Context, pick func(digest.Digest) bool) ([]digest.Digest, error) {
	a.s.syncAll()

	var found []digest.Digest
	err := a.s.Walk(ctx, func(d digest.Digest, _ int64) error {
		if pick(d) {
			found = append(found, d)
		}
		return nil
	})

	unlinked := a.s.Uploads.unlinkedDigests()
	return slices.DeleteFunc(found, func(d digest.Digest) bool { return unlinked[d] }), err
}

// blobVisitor is called with a blob's digest and its size in bytes.
type blobVisitor func(d digest.Digest, size int64) error

// visitEach fsyncs and visits those of the blobs that are on this disk. It stops at the first error.
func (a Aside) visitEach(ctx context.Context, blobs []digest.Digest, visit blobVisitor) error {
	for _, d := range blobs {
		if err := ctx.Err(); err != nil {
			return err
		}

		a.s.Sync(d)

		size, err := a.s.Stat(d)
		if errors.Is(err, ErrUnknown) {
			continue
		}
		if err != nil {
			return err
		}

		if err := visit(d, size); err != nil {
			return err
		}
	}

	return nil
}

// Hide moves those of the blobs for which pick returns true to aside/. Until Settle is called, the store behaves as if
// it didn't have them. Hide fails if ctx ends or a file can't be moved, and Settle must be called even then.
//
// Hide spares a new upload until the command that links it to a repository is in the Raft log (see Upload.Linked). A
// caller that catches up with the log after Hide therefore sees every link to a hidden blob, and can restore that blob.
func (a Aside) Hide(ctx context.Context, blobs []digest.Digest, pick func(digest.Digest) bool) error {
	a.s.syncAll()

	movedAny := false
	err := a.visitEach(ctx, blobs, func(d digest.Digest, size int64) error {
		if !pick(d) {
			return nil
		}

		a.s.mu.Lock()
		defer a.s.mu.Unlock()

		// Only synced files may be hidden, because after a crash the files in aside/ are put back without verification.
		if a.s.unsynced[d] != nil {
			return nil
		}

		movedAny = true
		return a.s.move(d, size, a.s.pathIn("aside", d))
	})
	if !movedAny {
		return err
	}

	// An upload that was committed in the meantime may rely on an existing file that has just been hidden, so the
	// uploads must be checked afterwards.
	for d := range a.s.Uploads.unlinkedDigests() {
		path := a.s.pathIn("aside", d)
		if info, statErr := os.Lstat(path); statErr == nil {
			err = errors.Join(err, a.s.putBack(path, d, info.Size()))
		}
	}

	return errors.Join(err, a.s.syncPath(a.s.path("aside")))
}

// Has reports whether a blob is currently hidden in aside/, from where Settle may still restore it.
func (a Aside) Has(d digest.Digest) bool {
	_, err := os.Lstat(a.s.pathIn("aside", d))
	return err == nil
}

// Settle empties aside/. It restores the blobs for which keep returns true, moves the others to removed/, and returns
// the total size of the removed blobs in bytes. If a file can't be moved, Settle continues, and returns all errors.
func (a Aside) Settle(keep func(digest.Digest) bool) (int64, error) {
	blobs, err := a.s.list("aside")
	if err != nil || len(blobs) == 0 {
		return 0, err
	}

	var removedBytes int64
	var errs []error
	for path, d := range blobs {
		info, err := os.Lstat(path)
		switch {
		case err != nil:
			errs = append(errs, err)
		case keep(d):
			errs = append(errs, a.s.putBack(path, d, info.Size()))
		default:
			removedBytes += info.Size()
			errs = append(errs, os.Rename(path, a.s.movedPath("removed", d)))
		}
	}

	errs = append(errs, a.s.syncPath(a.s.path("aside")), a.s.syncPath(a.s.path("removed")))
	return removedBytes, errors.Join(errs...)
}
