package store

import (
	"cmp"
	"errors"
	"os"

	"github.com/opencontainers/go-digest"
)

// Quarantine manages the quarantine/ directory, which keeps a damaged file until an intact replica is known to exist.
type Quarantine struct{ s *syncer }

// Reread hashes a blob's quarantined files again, and restores the blob if one of them now matches the digest. That can
// happen after a temporary hardware fault. Reread returns ErrUnknown if no quarantined file matches.
func (q Quarantine) Reread(d digest.Digest) error {
	blobs, listErr := q.s.list("quarantine")
	for path, damaged := range blobs {
		if damaged != d {
			continue
		}

		h, err := q.hashFromDisk(path, d.Algorithm())
		if err != nil || h.Digest() != d {
			continue
		}

		q.s.cfg.Logger.Warn("a damaged file matches its digest again; the disk or the memory may be failing", "digest", d)
		return q.s.putBack(path, d, h.length)
	}

	return cmp.Or(listErr, ErrUnknown)
}

// hashFromDisk hashes a file after dropping it from the page cache, which may still hold the damaged data.
func (q Quarantine) hashFromDisk(path string, algorithm digest.Algorithm) (*hasher, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()

	q.s.dropPageCache(f)
	return hashAll(algorithm, f)
}

// Discard moves the quarantined files to removed/, unless keep returns true for the file's digest. If a file can't be
// moved, Discard continues, and returns all errors.
func (q Quarantine) Discard(keep func(digest.Digest) bool) error {
	blobs, err := q.s.list("quarantine")
	for path, d := range blobs {
		if !keep(d) {
			err = errors.Join(err, os.Rename(path, q.s.movedPath("removed", d)))
		}
	}

	return err
}
