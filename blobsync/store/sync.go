package store

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/singleflight"
)

// A push has to be durable only when its manifest is acknowledged. So a new blob is readable at once, and is fsynced
// later, in a batch with all other new blobs. Until then, the blob has a marker in unsynced/, which tells the store to
// verify the file after a crash.

const (
	// syncInterval is how often new blobs are fsynced if no caller needs them to be durable sooner.
	syncInterval = time.Second

	// maxUnsynced is how many blobs may wait for their fsync, and maxUnsyncedSize is the size in bytes up to which a
	// blob's data waits too, and not only its directories. They limit how long syncAll takes, and how long startup takes
	// after a crash.
	maxUnsynced     = 512
	maxUnsyncedSize = 1 << 20

	// maxSyncs limits the number of concurrent fsyncs.
	maxSyncs = 64

	// unsyncedBudgets limits the total size of the unsynced blobs, as a multiple of the disk's write budget.
	unsyncedBudgets = 8
)

// syncer moves complete files into blobs/, and makes them durable.
type syncer struct {
	*verifier
	syncing singleflight.Group // merges concurrent calls of syncAll

	// Releasing is the set of digests whose replicas are about to be released. HasReplica denies them. Otherwise, two
	// nodes could each release a blob because the other one has it.
	Releasing sync.Map

	// mu guards the fields below. It is also held while a file is moved into blobs/ or aside/.
	mu       sync.Mutex
	unsynced map[digest.Digest]*unsyncedFile
	dirty    int64 // the total size of the small blobs that were added since syncAll last started
}

// unsyncedFile is the file of a blob that is waiting for its fsync.
type unsyncedFile struct {
	// dirty is the number of bytes that the disk still has to write.
	dirty int64
	// lost is true if the disk may have lost the data. The file must then be quarantined, even if a later fsync succeeds.
	lost bool
}

// HasReplica reports whether a blob of size bytes is on this disk and would survive a power failure. If the blob is
// new, HasReplica fsyncs it first. A blob that is only cached doesn't count as a replica.
func (s *syncer) HasReplica(d digest.Digest, size int64) bool {
	if _, isReleasing := s.Releasing.Load(d); isReleasing {
		return false
	}
	s.Sync(d)

	// Small files from before a restart are verified once. The markers in unsynced/ aren't fsynced, so after a power
	// failure a file system without a journal may have kept a blob's name, but lost both its marker and its data.
	needsVerification := size <= maxUnsyncedSize && s.valid(d) && !s.verified.Contains(d)
	if needsVerification {
		if err := s.quarantineIfDamaged(d); err != nil {
			return false
		}
	}

	return s.Keeps(d, size) && !s.isUnsynced(d)
}

// Keeps reports whether a blob of size bytes is on this disk and safe from cache eviction. Unlike HasReplica, it
// doesn't require the blob to be durable yet.
func (s *syncer) Keeps(d digest.Digest, size int64) bool {
	// An eviction removes the file before the cache marker, and Cache.Expect sets the marker before the file exists.
	// Checking the marker both before and after the file covers both races.
	return !s.cache.Has(d) && s.Has(d, size) && !s.cache.Has(d)
}

func (s *syncer) isUnsynced(d digest.Digest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.unsynced[d] != nil
}

// Sync fsyncs a blob if that hasn't happened yet, together with all other new blobs. A blob whose data the disk has
// lost is quarantined.
func (s *syncer) Sync(d digest.Digest) {
	// The first attempt may only join a batch that started before the blob was added.
	for range 2 {
		if !s.isUnsynced(d) {
			return
		}
		s.syncAll()
	}
}

// syncAll fsyncs all new blobs, or waits for a batch that is already running. If the disk loses a blob's data or its
// directory entry, the file is quarantined. After any other error, the blob stays unsynced.
func (s *syncer) syncAll() {
	_, _, _ = s.syncing.Do("sync", func() (any, error) {
		s.mu.Lock()
		batch := maps.Clone(s.unsynced)
		s.dirty = 0
		s.mu.Unlock()

		waitFor := s.startSyncs(batch)
		for d, file := range batch {
			var err error
			for _, path := range s.pathsToSync(d) {
				err = errors.Join(err, waitFor[path]())
			}
			s.finishSync(d, file, err)
		}

		return nil, nil
	})
}

// pathsToSync returns the path of a blob's file, followed by those of the two directories above it.
func (s *syncer) pathsToSync(d digest.Digest) []string {
	file := s.blobPath(d)
	return []string{file, filepath.Dir(file), filepath.Dir(filepath.Dir(file))}
}

// startSyncs starts one fsync for each file and directory of the blobs. For each path, it returns a function that waits
// for the result. The fsyncs run concurrently, so that they share a commit of the file system's journal.
func (s *syncer) startSyncs(blobs map[digest.Digest]*unsyncedFile) map[string]func() error {
	var group errgroup.Group
	group.SetLimit(maxSyncs)

	syncs := make(map[string]func() error)
	for d, file := range blobs {
		for i, path := range s.pathsToSync(d) {
			if syncs[path] != nil {
				continue
			}

			// Only the first path is the file itself. Directories don't count against the write budget.
			var dirty int64
			if i == 0 {
				dirty = file.dirty
			}

			syncs[path] = sync.OnceValue(func() error { return s.syncBytes(path, dirty) })
			group.Go(syncs[path])
		}
	}

	return syncs
}

// finishSync acts on err, the result of the fsyncs for a blob's file. If the file has been replaced in the meantime,
// the blob stays unsynced, because the replacement needs its own fsync.
func (s *syncer) finishSync(d digest.Digest, file *unsyncedFile, err error) {
	if errors.Is(err, ErrLost) {
		s.cfg.Logger.Error("can't sync a new blob; moving it to quarantine", "digest", d, "err", err)

		// Files are fsynced by path, so the failure may concern a replacement. Distrust whichever file is there now.
		s.mu.Lock()
		file = s.unsynced[d]
		s.mu.Unlock()
		file.lost = true
	}

	if file.lost {
		_ = s.moveOut(d, "quarantine") // If this fails, the next batch tries again.
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	replaced := s.unsynced[d] != file
	if replaced {
		return
	}

	synced := err == nil && !file.lost
	if synced || s.isMissing(d) {
		delete(s.unsynced, d)
		_ = os.Remove(s.pathIn("unsynced", d))
	}
}

// loadUnsynced verifies and fsyncs the blobs that were still unsynced when the previous process ended.
func (s *syncer) loadUnsynced() error {
	blobs, err := s.list("unsynced")
	for _, d := range blobs {
		file := new(unsyncedFile)

		// A large blob needs no verification, because its data was fsynced before it was moved into blobs/.
		size, _ := s.Stat(d)
		if size <= maxUnsyncedSize {
			file.lost = s.Scrub(d) != nil
		}

		s.unsynced[d] = file
	}

	s.syncAll()
	return err
}

// commitFile turns a complete, verified file into a blob. If an intact, small file of that blob already exists,
// commitFile removes the new file instead. After ErrLost, the caller must remove the file.
func (s *syncer) commitFile(path string, d digest.Digest, h *hasher) error {
	// The data of a large blob is fsynced now, and only its directories are left to the batch.
	if h.length > maxUnsyncedSize {
		unwritten := h.length % s.cfg.Disk.Piece()
		if err := s.syncBytes(path, unwritten); err != nil {
			return err
		}
	}

	version, err := versionOf(os.Stat(path))
	if err != nil {
		return err
	}

	syncDue, err := s.install(path, d, h.length)
	if errors.Is(err, fs.ErrExist) && h.length > max(s.largeSize, maxUnsyncedSize) {
		err = s.replace(path, d, h.length)
	}
	if errors.Is(err, fs.ErrExist) {
		// The existing file may be damaged, in which case the new one replaces it.
		if err := s.quarantineIfDamaged(d); err != nil {
			return err
		}
		syncDue, err = s.install(path, d, h.length)
	}
	if errors.Is(err, fs.ErrExist) {
		return os.Remove(path)
	}
	if err != nil {
		return err
	}

	s.remember(d, version, h.sums)

	if syncDue {
		s.Sync(d)
		if s.isMissing(d) {
			return ErrLost
		}
	}

	return nil
}

// replace renames a verified and fsynced file over a blob's existing file, whose verification could take minutes. It
// returns fs.ErrExist if the existing file is gone or has another size.
func (s *syncer) replace(path string, d digest.Digest, size int64) error {
	target := s.blobPath(d)

	// The last close frees the old file's space, which takes long too.
	if old, err := openPath(target, os.O_RDONLY); err == nil {
		defer func() { go func() { _ = old.Close() }() }()
	}

	err := s.countMove(d, tally{}, func() error {
		if existing, err := s.Stat(d); err != nil || existing != size {
			return fs.ErrExist
		}
		return s.cfg.Disk.Wrap(os.Rename(path, target))
	})
	if err != nil {
		return err
	}
	return s.syncPath(filepath.Dir(target))
}

// install moves a file into blobs/ as an unsynced blob, and reports whether so much is now unsynced that the caller
// should sync at once. It returns fs.ErrExist if the blob already exists.
func (s *syncer) install(path string, d digest.Digest, size int64) (syncDue bool, err error) {
	target := s.blobPath(d)

	s.mu.Lock()
	defer s.mu.Unlock()

	_, err = os.Lstat(target)
	if err == nil {
		return false, fs.ErrExist
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}

	s.unsynced[d] = new(unsyncedFile)
	if size <= maxUnsyncedSize {
		s.unsynced[d].dirty = size
		s.dirty += size
	}

	rename := func() error { return markAndRename(path, s.pathIn("unsynced", d), target) }
	if err := s.countMove(d, tally{Blobs: 1, Bytes: size}, rename); err != nil {
		return false, fmt.Errorf("store %s: %w", d, s.cfg.Disk.Wrap(err))
	}

	// The write budget doesn't apply while the disk's speed is only a guess. The next periodic sync measures the speed.
	load := s.cfg.Disk.Load()
	overBudget := !load.Guessed && s.dirty > unsyncedBudgets*load.Limit

	return overBudget || len(s.unsynced) > maxUnsynced, nil
}

// markAndRename creates the marker file, and then renames path to target.
func markAndRename(path, marker, target string) error {
	// A hard link is faster to create than a file, but some file systems don't support links.
	if err := os.Link(path, marker); err != nil {
		if err := createFile(marker); err != nil {
			return err
		}
	}

	// Unlike os.Rename, the system call doesn't look at the target first. It rarely fails, and mostly because this is the
	// first blob in its directory.
	if err := syscall.Rename(path, target); err == nil {
		return nil
	}

	if err := os.MkdirAll(filepath.Dir(target), 0o700); err != nil {
		return err
	}
	return os.Rename(path, target)
}

// putBack moves a blob's file from path back into blobs/. If the blob has been stored again in the meantime and is
// durable, putBack removes the file at path instead.
func (s *syncer) putBack(path string, d digest.Digest, size int64) error {
	// Sync any newer file of the blob first. If the disk turns out to have lost it, the old file can take its place.
	s.Sync(d)

	_, err := s.install(path, d, size)
	s.Sync(d)

	superseded := errors.Is(err, fs.ErrExist) && !s.isMissing(d) && !s.isUnsynced(d)
	if superseded {
		return os.Remove(path)
	}

	return err
}
