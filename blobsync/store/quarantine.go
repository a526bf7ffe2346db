package store

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"github.com/opencontainers/go-digest"
)

// DamagedError reports a blob's file with damaged content. The store moves such a file to quarantine.
type DamagedError struct{ Digest digest.Digest }

func (e *DamagedError) Error() string {
	return fmt.Sprintf("the copy of %s on this disk is damaged", e.Digest)
}

// openFile opens a blob's file. A file that the disk can't read counts as damaged.
func (s *Store) openFile(d digest.Digest) (*os.File, error) {
	f, err := openPath(s.blobPath(d), os.O_RDONLY)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, ErrUnknown
	case errors.Is(err, syscall.EIO):
		s.cfg.Logger.Error("a blob's file can't be opened; moving it to quarantine", "digest", d, "err", err)
		return nil, s.removeBad(d)
	case err != nil:
		return nil, fmt.Errorf("open %s: %w", d, err)
	}
	return f, nil
}

// removeBad moves a damaged file to quarantine, and returns a *DamagedError, so that the caller fetches a new copy. If
// the move fails, it returns another error, since no copy can be stored. The file stays in quarantine until Recover or
// DiscardDamaged.
func (s *Store) removeBad(d digest.Digest) error {
	if err := s.moveOut(d, "quarantine"); err != nil {
		return fmt.Errorf("can't move a damaged file to quarantine: %w", err)
	}
	return &DamagedError{Digest: d}
}

// verify hashes a blob's file. Concurrent calls share the result.
func (s *Store) verify(d digest.Digest) error {
	_, err, _ := s.shared.Do(string(d), func() (any, error) {
		f, err := s.openFile(d)
		if err != nil {
			return nil, err
		}
		defer func() { _ = f.Close() }()
		before, err := versionOf(f.Stat())
		if err != nil {
			return nil, err
		}
		h, err := hashAll(d.Algorithm(), f)
		if err != nil && !errors.Is(err, syscall.EIO) {
			return nil, fmt.Errorf("read %s: %w", d, err)
		}
		if now, err := versionOf(f.Stat()); err == nil && now != before {
			return nil, nil // the file was removed meanwhile, and another one may have its name: the caller looks again
		}
		if err != nil || h.Digest() != d {
			s.cfg.Logger.Error("a blob's file is damaged; moving it to quarantine", "digest", d)
			return nil, s.removeBad(d)
		}
		s.remember(d, before, h.sums)
		return nil, nil
	})
	return err
}

// Recover puts a blob back from quarantine if the disk now returns the right bytes. It returns ErrUnknown if there is
// no such file.
func (s *Store) Recover(d digest.Digest) error {
	blobs, err := s.list("quarantine")
	for path, damaged := range blobs {
		if damaged != d {
			continue
		}
		f, err := os.Open(path)
		if err != nil {
			continue
		}
		s.uncache(f) // memory may have the wrong bytes
		h, err := hashAll(d.Algorithm(), f)
		if _ = f.Close(); err == nil && h.Digest() == d {
			s.cfg.Logger.Warn("a damaged file matches its digest again; the disk or the memory may be failing", "digest", d)
			return s.putBack(path, d, h.length)
		}
	}
	return cmp.Or(err, ErrUnknown)
}

// DiscardDamaged moves the files in quarantine to removed/, except those of blobs that keep returns true for.
func (s *Store) DiscardDamaged(keep func(digest.Digest) bool) error {
	blobs, err := s.list("quarantine")
	for path, d := range blobs {
		if !keep(d) {
			err = errors.Join(err, os.Rename(path, s.movedPath("removed", d)))
		}
	}
	return err
}
