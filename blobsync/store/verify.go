package store

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/singleflight"
)

const (
	// openTries is how often Open verifies a file that keeps changing.
	openTries = 5
	// maxVerified is how many blobs have their checksums in memory, about 300 bytes per blob. Any other blob is
	// verified again before it is read.
	maxVerified = 200_000
)

// verifier opens the files of blobs, checks them, and moves damaged ones to quarantine.
type verifier struct {
	*files
	hashing       singleflight.Group // calls of verify, by digest
	inPageCache   func(f *os.File, at, n int64) bool
	dropPageCache func(*os.File)
}

// Has reports whether a blob of that size is on this disk. If the file has another size, Has verifies it, and moves a
// damaged file to quarantine.
func (s *verifier) Has(d digest.Digest, size int64) bool {
	got, err := s.Stat(d)
	if err == nil && got != size {
		_ = s.quarantineIfDamaged(d)
	}
	return err == nil && got == size
}

// Open opens a blob's file, and verifies it first unless its checksums are known. It moves a damaged file to quarantine
// and returns a *DamagedError. It returns ErrUnknown if the blob isn't on this disk.
func (s *verifier) Open(d digest.Digest) (*File, error) {
	if !s.valid(d) {
		return nil, ErrUnknown
	}
	for range openTries {
		if f := s.readSmall(d); f != nil {
			return f, nil
		}
		f, err := s.openFile(d)
		if err != nil {
			return nil, err
		}
		if known := s.checksumsOf(d, f); known != nil {
			return &File{s: s, d: d, file: f, checksums: known}, nil
		}
		if err := errors.Join(f.Close(), s.verify(d)); err != nil {
			return nil, err
		}
	}
	return nil, fmt.Errorf("open %s: its file keeps changing", d)
}

// checksumsOf returns the checksums of an open file, or nil if this version of the file wasn't verified.
func (s *verifier) checksumsOf(d digest.Digest, f *os.File) *pieceChecksums {
	now, err := versionOf(f.Stat())
	if err != nil {
		return nil
	}
	if known, ok := s.verified.Get(d); ok && known.version == now {
		return known
	}
	sums := s.loadChecksums(d, now)
	if sums == nil {
		return nil
	}
	known := newPieceChecksums(now, sums)
	known.stored = true
	known.suspectAll()
	s.verified.Add(d, known)
	return known
}

// remember keeps the checksums of a file that was just hashed.
func (s *verifier) remember(d digest.Digest, version fileVersion, sums []uint32) {
	known := newPieceChecksums(version, sums)
	if version.Size >= s.largeSize { // a part may have left the page cache since it was hashed, and have come back
		known.suspectAll()
	}
	s.verified.Add(d, known)
	s.saveChecksums(d, version, sums)
}

// fileVersion changes when a file is written or replaced.
type fileVersion struct {
	Inode uint64
	Size  int64
	Mtime int64
}

func versionOf(info fs.FileInfo, err error) (fileVersion, error) {
	if err != nil {
		return fileVersion{}, err
	}
	version := fileVersion{Size: info.Size(), Mtime: info.ModTime().UnixNano()}
	if sys, ok := info.Sys().(*syscall.Stat_t); ok {
		version.Inode = uint64(sys.Ino)
	}
	return version, nil
}

// DamagedError reports a blob's file with damaged content. The store moves such a file to quarantine.
type DamagedError struct{ Digest digest.Digest }

func (e *DamagedError) Error() string {
	return fmt.Sprintf("the copy of %s on this disk is damaged", e.Digest)
}

// openFile opens a blob's file. A file that the disk can't read counts as damaged.
func (s *verifier) openFile(d digest.Digest) (*os.File, error) {
	f, err := openPath(s.blobPath(d), os.O_RDONLY)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, ErrUnknown
	case errors.Is(err, syscall.EIO):
		s.cfg.Logger.Error("a blob's file can't be opened; moving it to quarantine", "digest", d, "err", err)
		return nil, s.moveToQuarantine(d)
	case err != nil:
		return nil, fmt.Errorf("open %s: %w", d, err)
	}
	return f, nil
}

// moveToQuarantine moves a damaged file to quarantine, and returns a *DamagedError, so that the caller fetches a new copy. If
// the move fails, it returns another error, since no copy can be stored. The file stays in quarantine until Reread or
// Discard.
func (s *verifier) moveToQuarantine(d digest.Digest) error {
	if err := s.moveOut(d, "quarantine"); err != nil {
		return fmt.Errorf("can't move a damaged file to quarantine: %w", err)
	}
	return &DamagedError{Digest: d}
}

// verify hashes a blob's file. Concurrent calls share the result.
func (s *verifier) verify(d digest.Digest) error {
	_, err, _ := s.hashing.Do(string(d), func() (any, error) {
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
			return nil, s.moveToQuarantine(d)
		}
		s.remember(d, before, h.sums)
		return nil, nil
	})
	return err
}

// quarantineIfDamaged moves a blob's file to quarantine if it is damaged. It returns an error if the damaged file stays.
func (s *verifier) quarantineIfDamaged(d digest.Digest) error {
	f, err := s.Open(d)
	if err == nil {
		if err = f.Close(); f.checksums.stored { // Open hasn't read the file
			err = s.verify(d)
		}
	}
	if _, moved := errors.AsType[*DamagedError](err); moved || errors.Is(err, ErrUnknown) {
		return nil
	}
	return err
}

// Scrub reads a blob's file from the disk and verifies it. It moves a damaged file to quarantine and returns a
// *DamagedError. It returns ErrUnknown if the blob isn't on this disk.
func (s *verifier) Scrub(d digest.Digest) error {
	f, err := s.openFile(d)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	s.dropPageCache(f) // else verify would read from memory
	defer s.dropPageCache(f)
	if !s.verified.Contains(d) {
		defer s.verified.Remove(d) // keep the memory for checksums of blobs that clients read
	}
	return s.verify(d)
}
