package store

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
)

// ReadUnverified reads the beginning of a blob's file into buf, and returns the bytes read, or false if there are none.
// The bytes may be damaged or incomplete, so their recipient must check them against the digest.
func (s *Store) ReadUnverified(d digest.Digest, buf []byte) ([]byte, bool) {
	if !s.valid(d) {
		return nil, false
	}

	f, err := openPath(s.blobPath(d), os.O_RDONLY)
	if err != nil {
		return nil, false
	}
	defer func() { _ = f.Close() }()

	n, err := f.Read(buf)
	return buf[:n], err == nil
}

// AddVerified stores a blob of at most 1 MiB that the caller has checked against its digest. It is meant for copying
// many blobs: call Accepts before a batch, and Sync after it. It keeps no checksums in memory, where they would evict
// those of frequently read blobs.
//
// AddVerified returns fs.ErrExist if the blob already has a file, and disk.ErrNoSpace if the disk is full. It also
// fails on a file system without hard links.
func (s *Store) AddVerified(d digest.Digest, content []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.unsynced[d] != nil {
		return fs.ErrExist
	}

	// The file begins as its own marker, which saves a temporary name. Startup removes a marker that has no blob.
	marker := s.pathIn("unsynced", d)

	f, err := openPath(marker, os.O_CREATE|os.O_EXCL|os.O_WRONLY)
	if err != nil {
		return disk.Wrap(err)
	}

	_, err = f.Write(content)
	if err := errors.Join(err, f.Close()); err != nil {
		return errors.Join(disk.Wrap(err), os.Remove(marker))
	}

	size := int64(len(content))
	link := func() error { return linkIntoFolder(marker, s.blobPath(d)) }
	if err := s.countMove(d, tally{Blobs: 1, Bytes: size}, link); err != nil {
		return errors.Join(disk.Wrap(err), os.Remove(marker))
	}

	s.unsynced[d] = &unsyncedFile{dirty: size}
	s.dirty += size

	return nil
}

// linkIntoFolder is like os.Link, but creates the target's directory if necessary.
func linkIntoFolder(path, target string) error {
	err := os.Link(path, target)
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	if err := os.MkdirAll(filepath.Dir(target), 0o700); err != nil {
		return err
	}

	return os.Link(path, target)
}
