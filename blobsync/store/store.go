package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	lru "github.com/hashicorp/golang-lru"
	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/singleflight"

	// These imports register the two digest algorithms that the registry accepts.
	_ "crypto/sha256"
	_ "crypto/sha512"
)

// Errors of the store.
var (
	ErrUnknown        = errors.New("no such blob on this disk")
	ErrUploadUnknown  = errors.New("no such upload")
	ErrUploadBusy     = errors.New("another request is writing to this upload")
	ErrOffset         = errors.New("the chunk doesn't begin at the upload's end")
	ErrDigestMismatch = errors.New("the content does not match the digest")
	ErrNoSpace        = errors.New("the disk is full except for its reserved space; add disk space")
	ErrLost           = errors.New("the disk lost the bytes; send them again")
)

// Config holds the settings. Zero values mean the defaults.
type Config struct {
	Dir          string
	Reserve      float64 // share of the disk that stays free; default 0.05
	ReserveBytes int64   // replaces Reserve when above zero
	// MinReserve returns how many bytes must stay free for other files on the disk, even if the reserve set above is
	// smaller. It may be nil.
	MinReserve func() int64
	UploadTTL  time.Duration
	Now        func() time.Time
	Logger     *slog.Logger
}

// Store is the blobs and uploads on one disk. It is safe for concurrent use. It has many methods, since each kind of
// file (blob, download, upload and so on) needs some.
type Store struct {
	// Uploads are the uploads of this node.
	Uploads *Uploads

	cfg      Config
	verified *lru.Cache         // digest → *checked
	shared   singleflight.Group // calls of verify, by digest, and of syncAll
	cached   func(f *os.File, at, n int64) bool
	uncache  func(*os.File)
	fsync    func(*os.File) error
	hashes   sync.Map   // digest → hasher of an unfinished download
	freeing  sync.Mutex // held by EnsureSpace while it removes files
	blobs    atomic.Int64
	bytes    atomic.Int64

	mu       sync.Mutex // held while a file enters blobs/, or is set aside
	unsynced map[digest.Digest]*newFile
}

const (
	// openTries is how often Open verifies a file that keeps changing.
	openTries = 5
	// maxVerified is how many blobs have their checksums in memory, about 300 bytes per blob. Any other blob is
	// verified again before it is read.
	maxVerified = 200_000
)

var folders = []string{
	"blobs/sha256", "blobs/sha512", "uploads", "fetches", "unsynced", "quarantine", "aside", "removed",
}

// Open makes the folders and counts the blobs.
func Open(cfg Config) (*Store, error) {
	cfg.Reserve = cmp.Or(cfg.Reserve, 0.05)
	cfg.UploadTTL = cmp.Or(cfg.UploadTTL, 24*time.Hour)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	verified, err := lru.New(maxVerified)
	if err != nil {
		return nil, err
	}
	s := &Store{
		cfg: cfg, verified: verified, cached: inPageCache, uncache: dropPageCache, fsync: (*os.File).Sync,
		unsynced: make(map[digest.Digest]*newFile),
	}
	s.Uploads = &Uploads{s: s, all: make(map[string]*Upload)}
	s.Uploads.buffers.New = func() any { return new([bufferSize]byte) }
	if err := s.makeFolders(); err != nil {
		return nil, err
	}
	if err := errors.Join(s.syncPath(s.path("blobs")), s.syncPath(s.cfg.Dir)); err != nil {
		return nil, fmt.Errorf("make the folder for blobs durable: %w", err)
	}
	var counting errgroup.Group
	counting.SetLimit(8) // after a reboot, this waits for the disk and not for the processor
	for folder := range Folders {
		counting.Go(func() error {
			return s.WalkFolder(context.Background(), folder, func(_ digest.Digest, size int64) error {
				s.count(1, size)
				return nil
			})
		})
	}
	if err := counting.Wait(); err != nil {
		return nil, err
	}
	if err := s.loadUnsynced(); err != nil {
		return nil, err
	}
	// A process that was killed may have left blobs in aside/.
	if _, err := s.Settle(func(digest.Digest) bool { return true }); err != nil {
		return nil, err
	}
	return s, s.Uploads.load()
}

func (s *Store) makeFolders() error {
	for _, f := range folders {
		if err := os.MkdirAll(s.path(f), 0o700); err != nil {
			return fmt.Errorf("make the folder for blobs: %w", err)
		}
	}
	return nil
}

// Run syncs new blobs, and removes idle uploads and old files in removed/, until ctx ends.
func (s *Store) Run(ctx context.Context) error {
	for syncs, minutes := time.Tick(syncEvery), time.Tick(time.Minute); ; {
		select {
		case <-ctx.Done():
			return nil
		case <-syncs:
			s.syncAll()
		case <-minutes:
			if err := s.makeFolders(); err != nil { // a folder may have been removed
				s.cfg.Logger.Error("can't use the data directory", "err", err)
			}
			s.Uploads.expire(s.cfg.UploadTTL)
			s.expireRemoved()
		}
	}
}

func (s *Store) path(parts ...string) string {
	return filepath.Join(append([]string{s.cfg.Dir}, parts...)...)
}

// pathIn returns the path of a blob's file in a folder without subfolders.
func (s *Store) pathIn(folder string, d digest.Digest) string {
	return s.path(folder, string(d.Algorithm())+"-"+d.Encoded())
}

// list returns the blobs in a folder without subfolders, by the paths of their files. It leaves out other files.
func (s *Store) list(folder string) (map[string]digest.Digest, error) {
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

func (s *Store) blobPath(d digest.Digest) string { return Path(s.cfg.Dir, d) }

// Path returns where a store in dir keeps a blob.
func Path(dir string, d digest.Digest) string {
	hex := d.Encoded()
	return dir + "/blobs/" + string(d.Algorithm()) + "/" + hex[:2] + "/" + hex
}

// valid reports whether a digest is safe as a file name. It looks for a known digest first, since Validate is slow.
func (s *Store) valid(d digest.Digest) bool {
	return s.verified.Contains(d) || d.Validate() == nil
}

// Stat returns a blob's size, or ErrUnknown if the blob isn't on this disk.
func (s *Store) Stat(d digest.Digest) (int64, error) {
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

func (s *Store) isMissing(d digest.Digest) bool {
	_, err := s.Stat(d)
	return errors.Is(err, ErrUnknown)
}

// Has reports whether a blob of that size is on this disk. If the file has another size, Has verifies it, and moves a
// damaged file to quarantine.
func (s *Store) Has(d digest.Digest, size int64) bool {
	got, err := s.Stat(d)
	if err == nil && got != size {
		_ = s.removeDamaged(d)
	}
	return err == nil && got == size
}

// Open opens a blob's file, and verifies it first if necessary. It moves a damaged file to quarantine and returns a
// *DamagedError.
func (s *Store) Open(d digest.Digest) (*File, error) {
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
		if known := s.known(d, f); known != nil {
			return &File{s: s, d: d, file: f, known: known}, nil
		}
		if err := errors.Join(f.Close(), s.verify(d)); err != nil {
			return nil, err
		}
	}
	return nil, fmt.Errorf("open %s: its file keeps changing", d)
}

// known returns the checksums of an open file, or nil if this version of the file wasn't verified.
func (s *Store) known(d digest.Digest, f *os.File) *checked {
	now, err := versionOf(f.Stat())
	if known, ok := s.verified.Get(d); ok && err == nil && known.(*checked).version == now {
		return known.(*checked)
	}
	return nil
}

func (s *Store) remember(d digest.Digest, version fileVersion, sums []uint32) {
	s.verified.Add(d, &checked{version: version, sums: sums, suspect: make([]atomic.Bool, len(sums))})
}

// fileVersion changes when a file is written or replaced.
type fileVersion struct {
	inode uint64
	size  int64
	mtime int64
}

func versionOf(info fs.FileInfo, err error) (fileVersion, error) {
	if err != nil {
		return fileVersion{}, err
	}
	version := fileVersion{size: info.Size(), mtime: info.ModTime().UnixNano()}
	if sys, ok := info.Sys().(*syscall.Stat_t); ok {
		version.inode = uint64(sys.Ino)
	}
	return version, nil
}

// Release moves a blob to removed/.
func (s *Store) Release(d digest.Digest) error { return s.moveOut(d, "removed") }

// ReleaseAll moves every blob to removed/.
func (s *Store) ReleaseAll(ctx context.Context) error {
	err := s.Walk(ctx, func(d digest.Digest, size int64) error { return s.move(d, size, s.movedPath("removed", d)) })
	return errors.Join(err, s.syncPath(s.path("removed")))
}

// moveOut moves a blob to removed/ or to quarantine, and makes the move durable.
func (s *Store) moveOut(d digest.Digest, folder string) error {
	size, err := s.Stat(d)
	if err != nil {
		return err
	}
	if err := s.move(d, size, s.movedPath(folder, d)); err != nil {
		return err
	}
	return errors.Join(s.syncPath(s.path(folder)), s.syncPath(filepath.Dir(s.blobPath(d))))
}

// move moves a blob's file out of blobs/.
func (s *Store) move(d digest.Digest, size int64, to string) error {
	if err := os.Rename(s.blobPath(d), to); err != nil {
		return err
	}
	s.verified.Remove(d)
	s.count(-1, -size)
	return nil
}

// movedPath returns a path for a blob in removed/ or in quarantine. A file keeps its modification time, so the name
// begins with the time of the move, and the oldest come first.
func (s *Store) movedPath(folder string, d digest.Digest) string {
	return s.path(folder, fmt.Sprintf("%s-%s-%s", timestamp(s.cfg.Now()), d.Algorithm(), d.Encoded()))
}

const timestampLength = 20

func timestamp(t time.Time) string { return fmt.Sprintf("%0*d", timestampLength, t.UnixNano()) }

// Walk calls fn for every blob until fn returns an error.
func (s *Store) Walk(ctx context.Context, fn func(d digest.Digest, size int64) error) error {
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
func (s *Store) WalkFolder(ctx context.Context, folder int, fn func(d digest.Digest, size int64) error) error {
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
func (s *Store) Count() (blobs, bytes int64) { return s.blobs.Load(), s.bytes.Load() }

func (s *Store) count(blobs, bytes int64) {
	s.blobs.Add(blobs)
	s.bytes.Add(bytes)
}
