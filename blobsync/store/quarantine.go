package store

import (
	"cmp"
	"errors"
	"os"

	"github.com/opencontainers/go-digest"
)

// Quarantine is the folder quarantine/, which keeps damaged files until there is a good copy.
type Quarantine struct{ s *syncer }

// Reread puts a blob back from quarantine if the disk now returns the right bytes. It returns ErrUnknown if there is
// no such file.
func (q Quarantine) Reread(d digest.Digest) error {
	blobs, err := q.s.list("quarantine")
	for path, damaged := range blobs {
		if damaged != d {
			continue
		}
		f, err := os.Open(path)
		if err != nil {
			continue
		}
		q.s.dropPageCache(f) // memory may have the wrong bytes
		h, err := hashAll(d.Algorithm(), f)
		if _ = f.Close(); err == nil && h.Digest() == d {
			q.s.cfg.Logger.Warn("a damaged file matches its digest again; the disk or the memory may be failing", "digest", d)
			return q.s.putBack(path, d, h.length)
		}
	}
	return cmp.Or(err, ErrUnknown)
}

// Discard moves the files in quarantine to removed/, except those of blobs that keep returns true for.
func (q Quarantine) Discard(keep func(digest.Digest) bool) error {
	blobs, err := q.s.list("quarantine")
	for path, d := range blobs {
		if !keep(d) {
			err = errors.Join(err, os.Rename(path, q.s.movedPath("removed", d)))
		}
	}
	return err
}
