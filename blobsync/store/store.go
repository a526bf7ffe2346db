package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"pier/internal/disk"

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
	ErrLost           = errors.New("the disk lost the bytes; send them again")
)

// Config holds the settings. Only Dir is required.
type Config struct {
	Dir string
	// Space decides whether blobs fit on the disk. Open sets its Reclaim. Without a Space, there is no reserve.
	Space *disk.Space
	// Disk paces the writes, and says whether the disk takes them. Its owner makes it call Probe.
	Disk      *disk.Disk
	UploadTTL time.Duration // default 24 hours
	Logger    *slog.Logger
}

// Store is the blobs on one disk. Its fields are the files that aren't blobs yet, or not any more. It is safe for
// concurrent use.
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

// Open makes the folders and counts the blobs.
func Open(cfg Config) (*Store, error) {
	cfg.UploadTTL = cmp.Or(cfg.UploadTTL, 24*time.Hour)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	cfg.Disk = cmp.Or(cfg.Disk, disk.New(cfg.Dir, cfg.Logger))
	verified, err := lru.New[digest.Digest, *pieceChecksums](maxVerified)
	if err != nil {
		return nil, err
	}
	names := &files{cfg: cfg, verified: verified, fsync: disk.Sync, largeSize: defaultLargeSize}
	checks := &verifier{files: names, inPageCache: inPageCache, dropPageCache: dropPageCache}
	s := &Store{
		syncer: &syncer{verifier: checks, unsynced: make(map[digest.Digest]*unsyncedFile)},
		Space:  cmp.Or(cfg.Space, disk.NewSpace(cfg.Dir, disk.Reserve{}, cfg.Logger)),
		Disk:   cfg.Disk,
	}
	s.Cache = &Cache{s: names}
	names.cache, s.Space.Reclaim, s.Space.Cached = s.Cache, s.reclaim, s.Cache.bytes.Load
	s.Partials, s.Aside, s.Quarantine, s.Removed = &Partials{s: s}, Aside{s}, Quarantine{s.syncer}, Removed{names}
	s.Tailed = &Tailed{s: s}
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
	if err := errors.Join(s.Cache.load(), s.loadUnsynced()); err != nil {
		return nil, err
	}
	// A process that was killed may have left blobs in aside/.
	if _, err := s.Aside.Settle(func(digest.Digest) bool { return true }); err != nil {
		return nil, err
	}
	s.Tailed.removeOld()
	s.removeUnusedChecksums()
	return s, s.Uploads.load()
}

// Run syncs new blobs, and removes idle uploads and old files in removed/, until ctx ends.
func (s *Store) Run(ctx context.Context) error {
	for syncs, minutes := time.Tick(syncInterval), time.Tick(time.Minute); ; {
		select {
		case <-ctx.Done():
			return nil
		case <-syncs:
			s.syncAll()
		case <-minutes:
			s.Uploads.expire(s.cfg.UploadTTL)
			s.Removed.expire()
		}
	}
}

// Accepts returns nil if n more bytes can be written. It returns disk.ErrNoSpace if they don't fit, and a
// *disk.FaultError if the disk refuses writes.
func (s *Store) Accepts(n int64) error {
	if err := s.Space.Ensure(n); err != nil {
		return err
	}
	return s.Disk.Fault()
}

// Fits reports whether n more bytes would fit. Unlike Accepts, it deletes only files in removed/.
func (s *Store) Fits(n int64) bool {
	fits := func() bool {
		usage, err := s.Space.Usage()
		return err != nil || usage.Fits(n) // a write reports the error
	}
	if !fits() {
		_ = s.Removed.trim(func(string) bool { return !fits() }) // Purge reports files that stay
	}
	return fits()
}

// Probe does what storing a blob does: it writes a file, syncs it, and renames it into each folder. It makes folders
// again that were removed.
func (s *Store) Probe() error {
	if err := s.makeFolders(); err != nil {
		return err
	}
	var paths []string
	for _, f := range folders {
		paths = append(paths, s.path(f))
	}
	if err := disk.ProbeFolders(paths...); err != nil {
		return err
	}
	return s.checkAccess()
}

// Release moves a blob to removed/. It returns ErrUnknown if the blob isn't on this disk.
func (s *Store) Release(d digest.Digest) error { return s.moveOut(d, "removed") }

// ReleaseAll moves every blob to removed/.
func (s *Store) ReleaseAll(ctx context.Context) error {
	err := s.Walk(ctx, func(d digest.Digest, size int64) error { return s.move(d, size, s.movedPath("removed", d)) })
	return errors.Join(err, s.syncPath(s.path("removed")))
}

const timestampLength = 20

// reclaimBatch is how many bytes reclaim frees beyond what is needed, since listing a large folder is slow.
const reclaimBatch = 1 << 30

// reclaim makes space on a full disk. It first deletes files in removed/, the oldest first, then cached blobs, then
// followed files, and then uploads that have been idle for idleTTLWhenFull.
func (s *Store) reclaim(lacks func(n int64) bool) {
	_ = s.Removed.trim(func(string) bool { return lacks(reclaimBatch) }) // Purge reports files that stay
	// A write that wouldn't fit anyway doesn't empty the cache, unless the cache is in the reserve.
	if !lacks(-s.Cache.bytes.Load()) || s.Space.Check(0) != nil {
		s.Cache.evict(lacks)
	}
	s.Tailed.reclaim(lacks)
	if lacks(0) {
		s.Uploads.expire(idleTTLWhenFull)
	}
}
