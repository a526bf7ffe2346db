package store

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"
)

// A push has to be durable only when its manifest is acknowledged. So a new blob can be read at once, and is synced
// later, together with all other new blobs. Until then its file has a second name in unsynced/, which makes the next
// start verify it.

const (
	syncEvery = time.Second
	// maxUnsynced is how many blobs may wait, and maxUnsyncedSize how large each may be. They bound the time that
	// syncAll takes, and a start after a crash.
	maxUnsynced     = 512
	maxUnsyncedSize = 1 << 20
	maxSyncs        = 64 // concurrent fsyncs
	// lost replaces the serial number of a file that must go to quarantine. Another fsync doesn't make it a copy.
	lost = math.MaxUint64
)

// HasCopy reports whether a blob of that size is on this disk and survives a power cut. It syncs a new blob first.
func (s *Store) HasCopy(d digest.Digest, size int64) bool {
	s.sync(d)
	return s.Has(d, size) && !s.isUnsynced(d)
}

func (s *Store) isUnsynced(d digest.Digest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.unsynced[d] != 0
}

// sync syncs a blob if it is new.
func (s *Store) sync(d digest.Digest) {
	for try := 0; try < 2 && s.isUnsynced(d); try++ { // a call that is under way may have begun without the blob
		s.syncAll()
	}
}

// syncAll syncs all new blobs, or waits for a call that is under way. If the disk loses a blob's bytes or its name, the
// file goes to quarantine. After another error, the blob stays unsynced.
func (s *Store) syncAll() {
	_, _, _ = s.shared.Do("sync", func() (any, error) {
		s.mu.Lock()
		blobs := maps.Clone(s.unsynced)
		s.mu.Unlock()
		for d, err := range s.syncBlobs(blobs) {
			if errors.Is(err, ErrLost) {
				s.markLost(d, err)
				blobs[d] = lost
			}
			if blobs[d] == lost {
				_ = s.moveOut(d, "quarantine") // the next call tries again
			}
			if err == nil && blobs[d] != lost || s.isMissing(d) {
				s.markSynced(d, blobs[d])
			}
		}
		return nil, nil
	})
}

// syncBlobs syncs the files of blobs and the folders above them. The fsyncs run at the same time, so that they share
// a commit of the file system's journal.
func (s *Store) syncBlobs(blobs map[digest.Digest]uint64) map[digest.Digest]error {
	var group errgroup.Group
	group.SetLimit(maxSyncs)
	syncs := make(map[string]func() error) // by path
	paths := func(d digest.Digest) []string {
		file := s.blobPath(d)
		return []string{file, filepath.Dir(file), filepath.Dir(filepath.Dir(file))}
	}
	for d := range blobs {
		for _, path := range paths(d) {
			if syncs[path] == nil {
				syncs[path] = sync.OnceValue(func() error { return s.syncPath(path) })
				group.Go(syncs[path])
			}
		}
	}
	_ = group.Wait()
	errs := make(map[digest.Digest]error, len(blobs))
	for d := range blobs {
		for _, path := range paths(d) {
			errs[d] = errors.Join(errs[d], syncs[path]())
		}
	}
	return errs
}

func (s *Store) markLost(d digest.Digest, err error) {
	s.cfg.Logger.Error("can't sync a new blob; moving it to quarantine", "digest", d, "err", err)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unsynced[d] = lost
}

// markSynced removes a blob from the unsynced ones, unless its file was replaced by one with another serial number.
func (s *Store) markSynced(d digest.Digest, number uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.unsynced[d] == number {
		delete(s.unsynced, d)
		_ = os.Remove(s.pathIn("unsynced", d))
	}
}

// syncPath makes a file's bytes durable, or the names in a folder. After an ErrLost they count as lost, even if another
// fsync succeeds: the kernel may have dropped them.
func (s *Store) syncPath(path string) error {
	f, err := openPath(path, os.O_RDONLY)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	if err := s.fsync(f); err != nil {
		return fmt.Errorf("%w: %w", ErrLost, noSpace(err))
	}
	return nil
}

// loadUnsynced verifies the blobs that an earlier process hadn't synced, and syncs them.
func (s *Store) loadUnsynced() error {
	blobs, err := s.list("unsynced")
	for _, d := range blobs {
		s.serial++
		s.unsynced[d] = s.serial
		if size, _ := s.Stat(d); size > maxUnsyncedSize {
			continue // only its name may be unsynced
		}
		if failed := s.Scrub(d); failed != nil && !s.isMissing(d) {
			s.markLost(d, failed)
		}
	}
	s.syncAll()
	return err
}
