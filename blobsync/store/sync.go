package store

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/singleflight"

	"pier/internal/disk"
)

// A push has to be durable only when its manifest is acknowledged. So a new blob can be read at once, and is synced
// later, together with all other new blobs. Until then its file has a second name in unsynced/, which makes the next
// start verify it.

const (
	syncInterval = time.Second
	// maxUnsynced is how many blobs may wait, and maxUnsyncedSize how large each may be. They bound the time that
	// syncAll takes, and a start after a crash.
	maxUnsynced     = 512
	maxUnsyncedSize = 1 << 20
	maxSyncs        = 64 // concurrent fsyncs
	// unsyncedBudgets is how many times the disk's write budget the waiting blobs may have in all.
	unsyncedBudgets = 8
)

// syncer makes files blobs, and syncs them.
type syncer struct {
	*verifier
	syncing singleflight.Group // calls of syncAll

	mu       sync.Mutex // held while a file enters blobs/, or is set aside
	unsynced map[digest.Digest]*unsyncedFile
	dirty    int64 // bytes that were installed since syncAll last began
}

// unsyncedFile is the file of an unsynced blob.
type unsyncedFile struct {
	dirty int64 // bytes that the disk still has to write
	lost  bool  // it must go to quarantine; another fsync doesn't make it a copy
}

// HasReplica reports whether a blob of that size is on this disk and survives a power cut. It syncs a new blob first.
// A cached blob is no copy.
//
// It verifies a small file of an earlier process. The names in unsynced/ aren't synced, so after a power cut a file
// system without a journal may have kept a blob's name, but neither that second name nor the bytes.
func (s *syncer) HasReplica(d digest.Digest, size int64) bool {
	s.sync(d)
	if size <= maxUnsyncedSize && s.valid(d) && !s.verified.Contains(d) && s.quarantineIfDamaged(d) != nil {
		return false
	}
	return s.Keeps(d, size) && !s.isUnsynced(d)
}

// Keeps reports whether a blob of that size is on this disk, and isn't cached. An eviction removes the file before its
// mark, and Cache.Expect sets the mark before the file exists. So Keeps looks for the mark before and after the file.
func (s *syncer) Keeps(d digest.Digest, size int64) bool {
	return !s.cache.Has(d) && s.Has(d, size) && !s.cache.Has(d)
}

func (s *syncer) isUnsynced(d digest.Digest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.unsynced[d] != nil
}

// sync syncs a blob if it is new.
func (s *syncer) sync(d digest.Digest) {
	for try := 0; try < 2 && s.isUnsynced(d); try++ { // a call that is under way may have begun without the blob
		s.syncAll()
	}
}

// syncAll syncs all new blobs, or waits for a call that is under way. If the disk loses a blob's bytes or its name, the
// file goes to quarantine. After another error, the blob stays unsynced.
func (s *syncer) syncAll() {
	_, _, _ = s.syncing.Do("sync", func() (any, error) {
		s.mu.Lock()
		blobs := maps.Clone(s.unsynced)
		s.dirty = 0
		s.mu.Unlock()
		syncs := s.startSyncs(blobs)
		for d := range blobs {
			var err error
			for _, path := range s.pathsToSync(d) {
				err = errors.Join(err, syncs[path]())
			}
			s.finishSync(d, blobs[d], err)
		}
		return nil, nil
	})
}

// pathsToSync returns the paths of a blob's file and of the folders above it.
func (s *syncer) pathsToSync(d digest.Digest) []string {
	file := s.blobPath(d)
	return []string{file, filepath.Dir(file), filepath.Dir(filepath.Dir(file))}
}

// startSyncs starts an fsync for each path of the blobs, and returns functions that wait for the results. The fsyncs
// run at the same time, so that they share a commit of the file system's journal.
func (s *syncer) startSyncs(blobs map[digest.Digest]*unsyncedFile) map[string]func() error {
	var group errgroup.Group
	group.SetLimit(maxSyncs)
	syncs := make(map[string]func() error)
	for d, f := range blobs {
		for i, path := range s.pathsToSync(d) {
			dirty := f.dirty
			if i > 0 { // a folder
				dirty = 0
			}
			if syncs[path] == nil {
				syncs[path] = sync.OnceValue(func() error { return s.syncBytes(path, dirty) })
				group.Go(syncs[path])
			}
		}
	}
	return syncs
}

// finishSync handles the result of the fsyncs for a file. Another file may have replaced it meanwhile.
func (s *syncer) finishSync(d digest.Digest, f *unsyncedFile, err error) {
	if errors.Is(err, ErrLost) {
		s.cfg.Logger.Error("can't sync a new blob; moving it to quarantine", "digest", d, "err", err)
		s.mu.Lock()
		f = s.unsynced[d] // the fsync may have been that of the other file
		s.mu.Unlock()
		f.lost = true
	}
	if f.lost {
		_ = s.moveOut(d, "quarantine") // the next call tries again
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.unsynced[d] == f && (err == nil && !f.lost || s.isMissing(d)) {
		delete(s.unsynced, d)
		_ = os.Remove(s.pathIn("unsynced", d))
	}
}

// loadUnsynced verifies the blobs that an earlier process hadn't synced, and syncs them.
func (s *syncer) loadUnsynced() error {
	blobs, err := s.list("unsynced")
	for _, d := range blobs {
		size, _ := s.Stat(d) // of a large blob, only the name may be unsynced
		s.unsynced[d] = &unsyncedFile{lost: size <= maxUnsyncedSize && s.Scrub(d) != nil}
	}
	s.syncAll()
	return err
}

// commitFile makes a whole, verified file a blob. If the blob exists, the file is removed instead. After an ErrLost,
// the caller must remove the file.
func (s *syncer) commitFile(path string, d digest.Digest, h *hasher) error {
	large := h.length > maxUnsyncedSize
	if large {
		if err := s.syncBytes(path, h.length%s.cfg.Disk.Piece()); err != nil {
			return err
		}
	}
	version, err := versionOf(os.Stat(path))
	if err != nil {
		return err
	}
	due, err := s.install(path, d, h.length)
	if errors.Is(err, fs.ErrExist) {
		if err := s.quarantineIfDamaged(d); err != nil {
			return err
		}
		due, err = s.install(path, d, h.length)
	}
	if errors.Is(err, fs.ErrExist) {
		return os.Remove(path)
	}
	if err != nil {
		return err
	}
	s.remember(d, version, h.sums)
	if large || due {
		if s.sync(d); s.isMissing(d) {
			return ErrLost
		}
	}
	return nil
}

// install moves a file to its blob's name, and reports whether too much waits for a sync. If the blob exists, it
// returns fs.ErrExist.
func (s *syncer) install(path string, d digest.Digest, size int64) (due bool, err error) {
	final := s.blobPath(d)
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, err := os.Lstat(final); !errors.Is(err, fs.ErrNotExist) {
		return false, cmp.Or(err, fs.ErrExist)
	}
	s.unsynced[d] = new(unsyncedFile)
	if size <= maxUnsyncedSize {
		s.unsynced[d].dirty, s.dirty = size, s.dirty+size
	}
	err = os.MkdirAll(filepath.Dir(final), 0o700)
	if mark := s.pathIn("unsynced", d); err == nil && os.Link(path, mark) != nil {
		err = createFile(mark) // a link is faster, but some file systems have none
	}
	if err == nil {
		err = os.Rename(path, final)
	}
	if err != nil {
		return false, fmt.Errorf("store %s: %w", d, disk.Wrap(err))
	}
	s.count(1, size)
	load := s.cfg.Disk.Load() // the next regular sync ends a guess
	return len(s.unsynced) > maxUnsynced || !load.Guessed && s.dirty > unsyncedBudgets*load.Limit, nil
}

// putBack moves a blob's file back to blobs/. If the blob was stored again meanwhile, putBack removes the old file.
func (s *syncer) putBack(path string, d digest.Digest, size int64) error {
	s.sync(d) // a new file may turn out to be lost
	_, err := s.install(path, d, size)
	s.sync(d)
	if errors.Is(err, fs.ErrExist) && !s.isMissing(d) && !s.isUnsynced(d) {
		return os.Remove(path)
	}
	return err
}
