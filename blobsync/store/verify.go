package store

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"sync"
	"syscall"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/singleflight"
)

const (
	// openTries is how many times Open verifies a file that keeps changing before it gives up.
	openTries = 5

	// maxVerified limits how many blobs have their checksums in memory, at about 300 bytes per blob. Any other blob is
	// verified again before it is read.
	maxVerified = 200_000
)

// verifier opens blob files, verifies them, and quarantines those that are damaged.
type verifier struct {
	*files
	hashing      singleflight.Group // merges concurrent verifications of the same digest
	smallBuffers sync.Pool          // holds values of type *[smallSize]byte

	// These fields hold the functions of the same names, so that tests can replace them.
	inPageCache   func(f *os.File, offset, n int64) bool
	dropPageCache func(*os.File)
}

// Has reports whether a blob of size bytes is on this disk, even if it is only cached or not yet durable. If the file
// has a different size, Has verifies it, and quarantines it if it is damaged.
func (s *verifier) Has(d digest.Digest, size int64) bool {
	actualSize, err := s.Stat(d)
	if err != nil {
		return false
	}

	if actualSize != size {
		_ = s.quarantineIfDamaged(d)
		return false
	}

	return true
}

// Open opens a blob for reading, and verifies it first unless its checksums are already known. It returns ErrUnknown if
// the blob isn't on this disk. If the file is damaged, Open quarantines it and returns a *DamagedError.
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

		if checksums := s.checksumsOf(d, f); checksums != nil {
			return &File{s: s, d: d, file: f, checksums: checksums}, nil
		}

		// Verifying the file records its checksums, which the next iteration finds.
		if err := errors.Join(f.Close(), s.verify(d)); err != nil {
			return nil, err
		}
	}

	return nil, fmt.Errorf("open %s: the blob's file keeps changing while it is being verified", d)
}

// checksumsOf returns the checksums of an open file, or nil if this version of the file hasn't been verified.
func (s *verifier) checksumsOf(d digest.Digest, f *os.File) *pieceChecksums {
	version, err := versionOf(f.Stat())
	if err != nil {
		return nil
	}

	if known, ok := s.verified.Get(d); ok && known.version == version {
		return known
	}

	sums := s.loadChecksums(d, version)
	if sums == nil {
		return nil
	}

	checksums := newPieceChecksums(version, sums)
	checksums.stored = true
	checksums.suspectAll()
	s.verified.Add(d, checksums)

	return checksums
}

// remember records the checksums of a file that was just hashed.
func (s *verifier) remember(d digest.Digest, version fileVersion, sums []uint32) {
	checksums := newPieceChecksums(version, sums)

	// Parts of a large file may have left the page cache since they were hashed, and been loaded from the disk again.
	if version.Size >= s.largeSize {
		checksums.suspectAll()
	}

	s.verified.Add(d, checksums)
	s.saveChecksums(d, version, sums)
}

// fileVersion is the metadata that changes when a file is modified or replaced.
type fileVersion struct {
	Inode uint64
	Size  int64
	Mtime int64 // in Unix nanoseconds
}

// versionOf converts the results of a Stat call to a fileVersion.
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

// DamagedError reports that a stored or downloaded blob doesn't match its digest, or that the disk can't read it. The
// store quarantines the file of a damaged blob.
type DamagedError struct{ Digest digest.Digest }

func (e *DamagedError) Error() string {
	return fmt.Sprintf("the copy of %s on this disk is damaged", e.Digest)
}

// openFile opens a blob's file without verifying it. An I/O error from the disk counts as damage.
func (s *verifier) openFile(d digest.Digest) (*os.File, error) {
	f, err := openPath(s.blobPath(d), os.O_RDONLY)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, ErrUnknown
	case errors.Is(err, syscall.EIO):
		s.cfg.Logger.Error("a blob's file can't be opened; moving it to quarantine", "digest", d, "err", err)
		return nil, s.moveToQuarantine(d)
	case err != nil:
		s.noteRead(d, err)
		return nil, fmt.Errorf("open %s: %w", d, err)
	}

	return f, nil
}

// moveToQuarantine quarantines a damaged file, and returns a *DamagedError, which tells the caller to fetch the blob
// again. If the move fails, moveToQuarantine returns a different error, because a new replica couldn't be stored
// anyway. The file stays in quarantine until Quarantine.Reread or Quarantine.Discard moves it.
func (s *verifier) moveToQuarantine(d digest.Digest) error {
	if err := s.moveOut(d, "quarantine"); err != nil {
		return fmt.Errorf("can't move a damaged file to quarantine: %w", err)
	}

	return &DamagedError{Digest: d}
}

// verify runs hashFile. Concurrent calls for the same blob share one run and its result.
func (s *verifier) verify(d digest.Digest) error {
	_, err, _ := s.hashing.Do(string(d), func() (any, error) {
		return nil, s.hashFile(d, io.Discard)
	})

	return err
}

// hashFile hashes a blob's file. It records the checksums of an intact file, and quarantines a damaged one. It also
// writes the bytes to observer.
func (s *verifier) hashFile(d digest.Digest, observer io.Writer) error {
	f, err := s.openFile(d)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()

	before, err := versionOf(f.Stat())
	if err != nil {
		return err
	}

	h, err := hashAll(d.Algorithm(), io.TeeReader(f, observer))
	unreadable := errors.Is(err, syscall.EIO)
	if err != nil && !unreadable {
		s.noteRead(d, err)
		return fmt.Errorf("read %s: %w", d, err)
	}

	// If the file was deleted and truncated while it was being read, an intact file may have taken its name. Draw no
	// conclusion, and let the caller look again.
	after, err := versionOf(os.Stat(s.blobPath(d)))
	if err != nil || after != before {
		return nil
	}

	if unreadable || h.Digest() != d {
		s.cfg.Logger.Error("a blob's file is damaged; moving it to quarantine", "digest", d)
		return s.moveToQuarantine(d)
	}

	s.remember(d, before, h.sums)
	return nil
}

// quarantineIfDamaged verifies a blob's file, unless this process has already done so, and quarantines the file if it
// is damaged. It returns an error only if a damaged file may still be in blobs/.
func (s *verifier) quarantineIfDamaged(d digest.Digest) error {
	err := s.ensureVerified(d)

	_, quarantined := errors.AsType[*DamagedError](err)
	if quarantined || errors.Is(err, ErrUnknown) {
		return nil
	}

	return err
}

// ensureVerified makes sure that this process has hashed the current version of a blob's file.
func (s *verifier) ensureVerified(d digest.Digest) error {
	f, err := s.Open(d)
	if err != nil {
		return err
	}
	closeErr := f.Close()

	// Open doesn't read a file for which it finds stored checksums.
	if f.checksums.stored {
		return s.verify(d)
	}

	return closeErr
}

// Scrub verifies a blob by reading it from the disk rather than from the page cache. It returns ErrUnknown if the blob
// isn't on this disk. If the file is damaged, Scrub quarantines it and returns a *DamagedError.
func (s *verifier) Scrub(d digest.Digest) error { return s.ScrubThrough(d, io.Discard) }

// ScrubThrough is like Scrub, but writes the bytes to pace, which can slow the scrub down or end it with an error.
func (s *verifier) ScrubThrough(d digest.Digest, pace io.Writer) error {
	f, err := s.openFile(d)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()

	s.dropPageCache(f)
	defer s.dropPageCache(f)

	// A scrub visits every blob, and must not push the checksums of frequently read blobs out of memory.
	if !s.verified.Contains(d) {
		defer s.verified.Remove(d)
	}

	return s.hashFile(d, pace)
}
