package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/cache"
	"pier/internal/disk"

	// These imports register the two digest algorithms that the registry accepts.
	_ "crypto/sha256"
	_ "crypto/sha512"
	"pier/internal/limits"
	"pier/internal/outcome"
)

// These are the errors of the store that callers can test for with errors.Is.
var (
	ErrUnknown        = errors.New("no such blob on this disk")
	ErrUploadUnknown  = errors.New("no such upload")
	ErrUploadBusy     = errors.New("another request is writing to this upload")
	ErrOffset         = errors.New("the chunk's offset doesn't match the number of bytes uploaded so far")
	ErrDigestMismatch = errors.New("the content does not match the digest")
	ErrLost           = errors.New("the disk failed to store the data; upload the blob again")
)

// Config configures a Store. Only Dir is required.
type Config struct {
	Dir string

	// Space decides whether new data fits on the disk. Open sets its Reclaim and Cached hooks. If Space is nil, no free
	// space is held in reserve.
	Space *disk.Space

	// Disk throttles large writes, and tracks whether the disk accepts writes. The caller should have it run Store.Probe
	// as its health check.
	Disk *disk.Disk

	// UploadTTL is how long an upload may be idle before it is removed. The default is 24 hours.
	UploadTTL time.Duration

	// Outcomes receives the results of the background work. It may be nil.
	Outcomes *outcome.Tracker

	Logger *slog.Logger
}

// Store holds the blobs on one disk. Its methods work on complete blobs, while fields such as Uploads and Quarantine
// manage the files that aren't blobs yet, or are no longer blobs. A Store is safe for concurrent use.
type Store struct {
	*syncer
	Uploads    *Uploads
	Partials   *Partials
	Tailed     *Tailed
	Aside      Aside
	Quarantine Quarantine
	Removed    Removed
	Cache      *Cache
	Space      *disk.Space
	Disk       *disk.Disk
}

// Open opens or creates the store in cfg.Dir, and recovers from a crash if there was one. It fails if the store's
// directories can't be created, fsynced or read. Call Run to start the background work.
func Open(cfg Config) (*Store, error) {
	s := newStore(cfg)

	if err := s.makeFolders(); err != nil {
		return nil, err
	}
	if err := errors.Join(s.syncPath(s.path("blobs")), s.syncPath(s.cfg.Dir)); err != nil {
		return nil, fmt.Errorf("fsync the blob directory: %w", err)
	}

	if err := s.countBlobs(); err != nil {
		return nil, err
	}
	if err := errors.Join(s.Cache.load(), s.loadUnsynced()); err != nil {
		return nil, err
	}

	// A process that was killed during garbage collection may have left blobs in aside/.
	keepAll := func(digest.Digest) bool { return true }
	if _, err := s.Aside.Settle(keepAll); err != nil {
		return nil, err
	}

	s.Tailed.removeOld()
	s.removeUnusedChecksums()

	return s, s.Uploads.load()
}

// newStore fills in the defaults of cfg, and connects the parts of a store.
func newStore(cfg Config) *Store {
	cfg.UploadTTL = cmp.Or(cfg.UploadTTL, 24*time.Hour)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	cfg.Disk = cmp.Or(cfg.Disk, disk.New(cfg.Dir, cfg.Logger))

	base := &files{
		cfg:        cfg,
		verified:   cache.New[digest.Digest, *pieceChecksums](limits.CacheSize(maxVerified)),
		unreadable: cache.New[digest.Digest, error](readSamples),
		fsync:      disk.Sync,
		largeSize:  defaultLargeSize,
	}
	base.cache = &Cache{s: base}

	s := &Store{
		syncer: &syncer{
			verifier: &verifier{files: base, inPageCache: inPageCache, dropPageCache: dropPageCache},
			unsynced: make(map[digest.Digest]*unsyncedFile),
		},
		Removed: Removed{s: base},
		Cache:   base.cache,
		Space:   cmp.Or(cfg.Space, disk.NewSpace(cfg.Dir, disk.Reserve{}, cfg.Logger)),
		Disk:    cfg.Disk,
	}

	s.Uploads = &Uploads{s: s, all: make(map[string]*Upload), unlinked: make(map[*Upload]bool)}
	s.Uploads.buffers.New = func() any { return new([bufferSize]byte) }
	s.Partials = &Partials{s: s}
	s.Tailed = &Tailed{s: s}
	s.Aside = Aside{s: s}
	s.Quarantine = Quarantine{s: s.syncer}

	s.Uploads.Admit = s.Accepts
	s.Space.Reclaim = s.reclaim
	s.Space.Cached = func() int64 { return s.Cache.evictableBytes() + s.Tailed.Bytes() }

	return s
}

// Run does the store's background work until ctx ends: it fsyncs new blobs, removes idle uploads, and deletes old files
// in removed/. It always returns nil.
func (s *Store) Run(ctx context.Context) error {
	syncTicks := time.Tick(syncInterval)
	cleanupTicks := time.Tick(time.Minute)

	for {
		select {
		case <-ctx.Done():
			return nil
		case <-syncTicks:
			s.syncAll()
		case <-cleanupTicks:
			s.Uploads.expire(s.cfg.UploadTTL)
			s.cfg.Outcomes.Job(outcome.FileDeletion, s.Removed.expire())
		}
	}
}

// Accepts returns nil if n more bytes can be written. To make space for them, it may delete expendable files, such as
// cached blobs. Accepts returns disk.ErrNoSpace if the bytes still don't fit, and a *disk.FaultError if the disk
// refuses writes.
func (s *Store) Accepts(n int64) error {
	if err := s.Space.Ensure(n); err != nil {
		return err
	}
	return s.Disk.Fault()
}

// Fits reports whether n more bytes would fit on the disk. Unlike Accepts, it makes space only by deleting files in
// removed/. If the free space can't be measured, Fits returns true, and leaves it to the write to report the problem.
func (s *Store) Fits(n int64) bool {
	fits := func() bool {
		usage, err := s.Space.Usage()
		return err != nil || usage.Fits(n)
	}

	if !fits() {
		// Files that can't be deleted are reported by Removed.Purge.
		_ = s.Removed.trim(func(string) bool { return !fits() })
	}

	return fits()
}

// Probe returns the test of whether the disk can store blobs. It recreates missing directories, checks their
// permissions, and renames a file into each of them.
func (s *Store) Probe() disk.Probe {
	var paths []string
	for _, folder := range folders {
		paths = append(paths, s.path(folder))
	}

	inspect := func() error {
		if err := s.makeFolders(); err != nil {
			return err
		}
		return cmp.Or(disk.CheckAccess(paths...), s.checkAccess())
	}

	return disk.Probe{
		Dir:     s.cfg.Dir,
		Mark:    disk.StoreMark,
		Space:   s.Space,
		Inspect: inspect,
		Write:   func() error { return disk.ProbeFolders(paths...) },
	}
}

// Release moves a blob to removed/. It returns ErrUnknown if the blob isn't on this disk.
func (s *Store) Release(d digest.Digest) error { return s.moveOut(d, "removed") }

// ReleaseAll moves every blob to removed/. It stops with an error if ctx ends or a file can't be moved.
func (s *Store) ReleaseAll(ctx context.Context) error {
	err := s.Walk(ctx, func(d digest.Digest, size int64) error {
		return s.move(d, size, s.movedPath("removed", d))
	})

	return errors.Join(err, s.syncPath(s.path("removed")))
}

// timestampLength is the number of digits in the timestamp that begins each file name in removed/ and quarantine/.
const timestampLength = 20

// reclaimBatch is how many bytes reclaim frees in removed/ beyond what is needed. Listing a large directory is slow, so
// it shouldn't be repeated for every write.
const reclaimBatch = 1 << 30
