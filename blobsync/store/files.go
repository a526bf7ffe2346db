package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/singleflight"
	"golang.org/x/sys/unix"

	"pier/internal/cache"
	"pier/internal/disk"
)

// folders lists the directories of a store. The package comment describes them.
var folders = []string{
	"uploads", "fetches", "followed", "unsynced", "quarantine", "aside", "removed", "checksums", "cached",
	"blobs/sha512", "blobs/sha256",
}

// files is the lowest layer of the store. It names, lists, counts and moves blob files, but doesn't read their content.
type files struct {
	cfg   Config
	fsync func(*os.File) error
	cache *Cache

	// verified caches the checksums of recently verified files. A file that is moved loses its entry.
	verified cache.LRU[digest.Digest, *pieceChecksums]

	// unreadable holds the errors of the files that have recently failed to be read; see CheckReads.
	unreadable     cache.LRU[digest.Digest, error]
	readCheck      singleflight.Group
	readCheckBegan atomic.Pointer[time.Time] // nil unless CheckReads is reading

	blobs atomic.Int64 // the number of files in blobs/
	bytes atomic.Int64 // the total size of the files in blobs/

	counts [Folders]folderCount

	// Quarantined, if not nil, is called whenever a blob has been moved to quarantine. It must be set before the store
	// is used concurrently.
	Quarantined func(digest.Digest)

	// largeSize is the minimum size in bytes of a blob whose checksums are stored on disk. Only tests change it.
	largeSize int64
}

func (s *files) makeFolders() error {
	for _, folder := range folders {
		if err := os.MkdirAll(s.path(folder), 0o700); err != nil {
			return fmt.Errorf("create the blob directory: %w", err)
		}
	}

	return nil
}

// checkAccess returns an error if this process lacks permission to use one of the directories below blobs/, for example
// after root has copied files there.
func (s *files) checkAccess() error {
	for _, algorithm := range []string{"sha256", "sha512"} {
		entries, err := os.ReadDir(s.path("blobs", algorithm))
		if err != nil {
			return err
		}

		for _, entry := range entries {
			holdsBlobs := entry.IsDir() && len(entry.Name()) == 2
			if !holdsBlobs {
				continue
			}

			path := s.path("blobs", algorithm, entry.Name())
			err := unix.Access(path, unix.R_OK|unix.W_OK|unix.X_OK)
			if errors.Is(err, fs.ErrPermission) {
				return &fs.PathError{Op: "access", Path: path, Err: err}
			}
		}
	}

	return nil
}

// Names returns the names of the files and directories that a store creates directly in its directory. A name may
// appear more than once.
func Names() []string {
	names := []string{scrubFile, countsFile}
	for _, folder := range folders {
		name, _, _ := strings.Cut(folder, "/")
		names = append(names, name)
	}

	return names
}

// HasBlobs reports whether the store in dir contains at least one blob, without opening or changing the store. It
// returns false if the directory can't be read.
func HasBlobs(dir string) bool {
	s := files{cfg: Config{Dir: dir, Logger: slog.New(slog.DiscardHandler)}}

	stopAtFirst := func(digest.Digest, int64) error { return fs.SkipAll }
	err := s.Walk(context.Background(), stopAtFirst)

	return errors.Is(err, fs.SkipAll)
}

func (s *files) path(parts ...string) string {
	return filepath.Join(append([]string{s.cfg.Dir}, parts...)...)
}

// pathIn returns the path of a blob's file in one of the flat directories, such as fetches/ or aside/.
func (s *files) pathIn(folder string, d digest.Digest) string {
	return s.path(folder, string(d.Algorithm())+"-"+d.Encoded())
}

// list maps the path of each file in a flat directory to the digest in its name. It ignores files that the store didn't
// create. After an error, it still returns the entries that it could read.
func (s *files) list(folder string) (map[string]digest.Digest, error) {
	entries, err := os.ReadDir(s.path(folder))

	blobs := make(map[string]digest.Digest)
	for _, entry := range entries {
		if d, ok := blobOf(folder, entry); ok {
			blobs[s.path(folder, entry.Name())] = d
		}
	}

	return blobs, err
}

// blobOf parses the digest from the name of a file in a flat directory. It returns false unless the name has the form
// that the store uses in that directory.
func blobOf(folder string, entry fs.DirEntry) (digest.Digest, bool) {
	name := entry.Name()

	hasTimestamp := folder == "removed" || folder == "quarantine"
	if hasTimestamp {
		prefix, rest, _ := strings.Cut(name, "-")
		if len(prefix) != timestampLength || strings.Trim(prefix, "0123456789") != "" {
			return "", false
		}
		name = rest
	}

	algorithm, hex, _ := strings.Cut(name, "-")
	d := digest.NewDigestFromEncoded(digest.Algorithm(algorithm), hex)

	return d, !entry.IsDir() && d.Validate() == nil
}

// openPath is like os.OpenFile, but saves four system calls by passing O_NONBLOCK. Package os would otherwise set and
// clear that flag while trying to add the file to its poller. The flag has no effect on regular files and directories.
func openPath(path string, flag int) (*os.File, error) {
	return os.OpenFile(path, flag|syscall.O_NONBLOCK, 0o600)
}

// createFile creates an empty file. It leaves an existing file unchanged.
func createFile(path string) error {
	// Creating an os.File would take another system call and several allocations.
	for {
		fd, err := syscall.Open(path, syscall.O_CREAT|syscall.O_WRONLY|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0o600)
		if err == nil {
			return syscall.Close(fd)
		}
		if !errors.Is(err, syscall.EINTR) {
			return &fs.PathError{Op: "open", Path: path, Err: err}
		}
	}
}

func (s *files) blobPath(d digest.Digest) string { return Path(s.cfg.Dir, d) }

// Path returns the path of a blob's file in the store in dir. The digest must be valid.
func Path(dir string, d digest.Digest) string {
	hex := d.Encoded()
	return dir + "/blobs/" + string(d.Algorithm()) + "/" + hex[:2] + "/" + hex
}

// valid reports whether a digest is well-formed, and therefore safe to use as a file name. Validate is slow, so it is
// skipped for the digests of verified blobs.
func (s *files) valid(d digest.Digest) bool {
	return s.verified.Contains(d) || d.Validate() == nil
}

// Stat returns a blob's size in bytes, or ErrUnknown if the blob isn't on this disk.
func (s *files) Stat(d digest.Digest) (int64, error) {
	if !s.valid(d) {
		return 0, ErrUnknown
	}

	info, err := os.Stat(s.blobPath(d))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, ErrUnknown
	}
	if err != nil {
		return 0, fmt.Errorf("stat %s: %w", d, err)
	}

	return info.Size(), nil
}

func (s *files) isMissing(d digest.Digest) bool {
	_, err := s.Stat(d)
	return errors.Is(err, ErrUnknown)
}

// moveOut moves a blob to removed/ or quarantine/, and makes the move durable.
func (s *files) moveOut(d digest.Digest, folder string) error {
	size, err := s.Stat(d)
	if err != nil {
		return err
	}

	if err := s.move(d, size, s.movedPath(folder, d)); err != nil {
		return err
	}

	if folder == "quarantine" && s.Quarantined != nil {
		s.Quarantined(d)
	}

	oldDir := filepath.Dir(s.blobPath(d))
	return errors.Join(s.syncPath(s.path(folder)), s.syncPath(oldDir))
}

// move renames a blob's file to a path outside blobs/, and drops the blob's checksums and cache marker.
func (s *files) move(d digest.Digest, size int64, target string) error {
	rename := func() error { return os.Rename(s.blobPath(d), target) }
	if err := s.countMove(d, tally{Blobs: -1, Bytes: -size}, rename); err != nil {
		return err
	}

	if size >= s.largeSize {
		_ = os.Remove(s.pathIn("checksums", d))
	}
	s.verified.Remove(d)
	s.cache.forget(d)

	return nil
}

// movedPath returns a new path for a blob in removed/ or quarantine/. A rename doesn't update a file's modification
// time, so the name begins with the time of the move. That also makes the oldest files sort first.
func (s *files) movedPath(folder string, d digest.Digest) string {
	return s.path(folder, fmt.Sprintf("%s-%s-%s", timestamp(time.Now()), d.Algorithm(), d.Encoded()))
}

func timestamp(t time.Time) string {
	return fmt.Sprintf("%0*d", timestampLength, t.UnixNano())
}

// Walk calls fn with the digest and the size in bytes of every blob. It stops at the first error from fn, from ctx or
// from reading a directory, and returns that error.
func (s *files) Walk(ctx context.Context, fn func(d digest.Digest, size int64) error) error {
	for _, folder := range s.usedFolders() {
		if err := s.WalkFolder(ctx, folder, fn); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// usedFolders returns the folders that may have a directory, or whose count a walk would have to correct. A small store
// lacks most directories, and one listing costs less than trying to open them all.
func (s *files) usedFolders() (used []int) {
	exists := map[string]bool{}
	isUnknown := false
	for _, algorithm := range []digest.Algorithm{digest.SHA256, digest.SHA512} {
		entries, err := os.ReadDir(s.path("blobs", string(algorithm)))
		isUnknown = isUnknown || (err != nil && !errors.Is(err, fs.ErrNotExist))

		for _, entry := range entries {
			exists[entry.Name()] = true
		}
	}

	for folder := range Folders {
		if isUnknown || exists[fmt.Sprintf("%02x", folder)] || !s.counts[folder].isEmpty() {
			used = append(used, folder)
		}
	}
	return used
}

// Folders is the number of blob directories per digest algorithm. The first byte of a blob's digest selects its
// directory.
const Folders = 256

// WalkFolder is like Walk, and fails in the same cases, but visits only the blobs whose digest has folder as its first
// byte. folder ranges from 0 to Folders-1. A complete walk also corrects the totals that Count returns.
func (s *files) WalkFolder(ctx context.Context, folder int, fn func(d digest.Digest, size int64) error) error {
	version := s.counts[folder].version()
	var found tally

	for _, algorithm := range []digest.Algorithm{digest.SHA256, digest.SHA512} {
		entries, err := os.ReadDir(s.path("blobs", string(algorithm), fmt.Sprintf("%02x", folder)))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}

		for _, entry := range entries {
			if err := ctx.Err(); err != nil {
				return err
			}

			d, size, ok := s.statEntry(algorithm, entry)
			if !ok {
				continue
			}

			found.Blobs++
			found.Bytes += size

			if err := fn(d, size); err != nil {
				return err
			}
		}
	}

	s.correctCount(folder, version, found)
	return ctx.Err()
}

// statEntry returns the digest and the size of a directory entry below blobs/. It returns false if the entry isn't a
// blob, has been removed since it was listed, or can't be read.
func (s *files) statEntry(algorithm digest.Algorithm, entry fs.DirEntry) (digest.Digest, int64, bool) {
	d := digest.NewDigestFromEncoded(algorithm, entry.Name())
	if entry.IsDir() || d.Validate() != nil {
		return "", 0, false
	}

	info, err := entry.Info()
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			s.cfg.Logger.Error("can't stat a blob's file; the disk may be failing", "digest", d, "err", err)
		}
		return "", 0, false
	}

	return d, info.Size(), true
}

// syncPath fsyncs a file or a directory, and returns ErrLost if the fsync fails. The data must then be treated as lost
// even if a later fsync succeeds, because the kernel may have dropped the dirty pages.
func (s *files) syncPath(path string) error { return s.syncBytes(path, 0) }

// syncBytes is like syncPath, but counts n unwritten bytes against the disk's write budget.
func (s *files) syncBytes(path string, n int64) error {
	f, err := openPath(path, os.O_RDONLY)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()

	err = s.cfg.Disk.Do(n, func() error { return s.fsync(f) })
	if err != nil {
		return fmt.Errorf("%w: %w", ErrLost, disk.Wrap(err))
	}

	return nil
}
