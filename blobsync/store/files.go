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

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/opencontainers/go-digest"
	"golang.org/x/sys/unix"

	"pier/internal/disk"
)

var folders = []string{
	"uploads", "fetches", "followed", "unsynced", "quarantine", "aside", "removed", "checksums", "cached",
	"blobs/sha512", "blobs/sha256",
}

// files names, lists, counts and moves the files of a store. It doesn't read them.
type files struct {
	cfg      Config
	fsync    func(*os.File) error
	verified *lru.Cache[digest.Digest, *pieceChecksums] // a file that is moved has to be verified again
	cache    *Cache
	blobs    atomic.Int64
	bytes    atomic.Int64

	// Quarantined is called after a blob has gone to quarantine, whoever found the damage. It may be nil, and must be set
	// before the store is used concurrently.
	Quarantined func(digest.Digest)

	largeSize int64 // see defaultLargeSize
}

func (s *files) makeFolders() error {
	for _, f := range folders {
		if err := os.MkdirAll(s.path(f), 0o700); err != nil {
			return fmt.Errorf("make the folder for blobs: %w", err)
		}
	}
	return nil
}

// checkAccess returns an error if this process may not write to one of the folders with blobs, for example after root
// has copied files there.
func (s *files) checkAccess() error {
	for _, algorithm := range []string{"sha256", "sha512"} {
		entries, err := os.ReadDir(s.path("blobs", algorithm))
		if err != nil {
			return err
		}
		for _, e := range entries {
			if path := s.path("blobs", algorithm, e.Name()); e.IsDir() && len(e.Name()) == 2 {
				if err := unix.Access(path, unix.R_OK|unix.W_OK|unix.X_OK); errors.Is(err, fs.ErrPermission) {
					return &fs.PathError{Op: "access", Path: path, Err: err}
				}
			}
		}
	}
	return nil
}

// Names returns the names of the files and folders that a store has in its directory.
func Names() []string {
	names := []string{scrubFile}
	for _, f := range folders {
		name, _, _ := strings.Cut(f, "/")
		names = append(names, name)
	}
	return names
}

// HasBlobs reports whether the store in dir has a blob.
func HasBlobs(dir string) bool {
	errFound := errors.New("found")
	s := files{cfg: Config{Dir: dir, Logger: slog.New(slog.DiscardHandler)}}
	return errors.Is(s.Walk(context.Background(), func(digest.Digest, int64) error { return errFound }), errFound)
}

func (s *files) path(parts ...string) string {
	return filepath.Join(append([]string{s.cfg.Dir}, parts...)...)
}

// pathIn returns the path of a blob's file in a folder without subfolders.
func (s *files) pathIn(folder string, d digest.Digest) string {
	return s.path(folder, string(d.Algorithm())+"-"+d.Encoded())
}

// list returns the blobs in a folder without subfolders, by the paths of their files. It leaves out other files.
func (s *files) list(folder string) (map[string]digest.Digest, error) {
	blobs := make(map[string]digest.Digest)
	entries, err := os.ReadDir(s.path(folder))
	for _, e := range entries {
		if d, ok := blobOf(folder, e); ok {
			blobs[s.path(folder, e.Name())] = d
		}
	}
	return blobs, err
}

// blobOf returns the digest in the name of a file in a folder without subfolders. It returns false unless pathIn or
// movedPath could have made that name in that folder.
func blobOf(folder string, e fs.DirEntry) (digest.Digest, bool) {
	name := e.Name()
	if folder == "removed" || folder == "quarantine" {
		moved, rest, _ := strings.Cut(name, "-")
		if len(moved) != timestampLength || strings.Trim(moved, "0123456789") != "" {
			return "", false
		}
		name = rest
	}
	algorithm, hex, _ := strings.Cut(name, "-")
	d := digest.NewDigestFromEncoded(digest.Algorithm(algorithm), hex)
	return d, !e.IsDir() && d.Validate() == nil
}

// openPath is os.OpenFile with four fewer system calls: without O_NONBLOCK, package os sets and clears that flag to try
// its poller. The flag has no effect on files and folders.
func openPath(path string, flag int) (*os.File, error) {
	return os.OpenFile(path, flag|syscall.O_NONBLOCK, 0o600)
}

// createFile makes an empty file, and leaves an existing one as it is.
func createFile(path string) error {
	f, err := openPath(path, os.O_CREATE|os.O_WRONLY)
	if err != nil {
		return err
	}
	return f.Close()
}

func (s *files) blobPath(d digest.Digest) string { return Path(s.cfg.Dir, d) }

// Path returns where a store in dir keeps a blob.
func Path(dir string, d digest.Digest) string {
	hex := d.Encoded()
	return dir + "/blobs/" + string(d.Algorithm()) + "/" + hex[:2] + "/" + hex
}

// valid reports whether a digest is safe as a file name. It looks for a known digest first, since Validate is slow.
func (s *files) valid(d digest.Digest) bool {
	return s.verified.Contains(d) || d.Validate() == nil
}

// Stat returns a blob's size, or ErrUnknown if the blob isn't on this disk.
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

// moveOut moves a blob to removed/ or to quarantine, and makes the move durable.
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
	return errors.Join(s.syncPath(s.path(folder)), s.syncPath(filepath.Dir(s.blobPath(d))))
}

// move moves a blob's file out of blobs/.
func (s *files) move(d digest.Digest, size int64, to string) error {
	if err := os.Rename(s.blobPath(d), to); err != nil {
		return err
	}
	if size >= s.largeSize {
		_ = os.Remove(s.pathIn("checksums", d))
	}
	s.verified.Remove(d)
	s.cache.forget(d)
	s.count(-1, -size)
	return nil
}

// movedPath returns a path for a blob in removed/ or in quarantine. A file keeps its modification time, so the name
// begins with the time of the move, and the oldest come first.
func (s *files) movedPath(folder string, d digest.Digest) string {
	return s.path(folder, fmt.Sprintf("%s-%s-%s", timestamp(time.Now()), d.Algorithm(), d.Encoded()))
}

func timestamp(t time.Time) string { return fmt.Sprintf("%0*d", timestampLength, t.UnixNano()) }

// Walk calls fn for every blob until fn returns an error.
func (s *files) Walk(ctx context.Context, fn func(d digest.Digest, size int64) error) error {
	for folder := range Folders {
		if err := s.WalkFolder(ctx, folder, fn); err != nil {
			return err
		}
	}
	return nil
}

// Folders is the number of folders that blobs of an algorithm are in.
const Folders = 256

// WalkFolder calls fn for the blobs of all algorithms in the folders with this number, until fn returns an error.
func (s *files) WalkFolder(ctx context.Context, folder int, fn func(d digest.Digest, size int64) error) error {
	for _, algorithm := range []digest.Algorithm{digest.SHA256, digest.SHA512} {
		files, err := os.ReadDir(s.path("blobs", string(algorithm), fmt.Sprintf("%02x", folder)))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		for _, e := range files {
			d := digest.NewDigestFromEncoded(algorithm, e.Name())
			switch info, err := e.Info(); {
			case ctx.Err() != nil:
				return ctx.Err()
			case errors.Is(err, fs.ErrNotExist) || e.IsDir() || d.Validate() != nil: // removed meanwhile, or not a blob
			case err != nil:
				s.cfg.Logger.Error("can't stat a blob's file; the disk may be failing", "digest", d, "err", err)
			default:
				if err := fn(d, info.Size()); err != nil {
					return err
				}
			}
		}
	}
	return ctx.Err()
}

// Count returns the number of blobs and their bytes.
func (s *files) Count() (blobs, bytes int64) { return s.blobs.Load(), s.bytes.Load() }

func (s *files) count(blobs, bytes int64) {
	s.blobs.Add(blobs)
	s.bytes.Add(bytes)
}

// syncPath makes a file's bytes durable, or the names in a folder. After an ErrLost they count as lost, even if another
// fsync succeeds: the kernel may have dropped them.
func (s *files) syncPath(path string) error { return s.syncBytes(path, 0) }

// syncBytes is like syncPath, but counts n unwritten bytes against the disk's write budget.
func (s *files) syncBytes(path string, n int64) error {
	f, err := openPath(path, os.O_RDONLY)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	if err := s.cfg.Disk.Do(n, func() error { return s.fsync(f) }); err != nil {
		return fmt.Errorf("%w: %w", ErrLost, disk.Wrap(err))
	}
	return nil
}
