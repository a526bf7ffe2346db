package store

import (
	"errors"
	"fmt"
	"maps"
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
)

// newFile is the file of an unsynced blob.
type newFile struct {
	lost bool // it must go to quarantine; another fsync doesn't make it a copy
}

// HasCopy reports whether a blob of that size is on this disk and survives a power cut. It syncs a new blob first.
func (s *Store) HasCopy(d digest.Digest, size int64) bool {
	s.sync(d)
	return s.Has(d, size) && !s.isUnsynced(d)
}

func (s *Store) isUnsynced(d digest.Digest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.unsynced[d] != nil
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
func (s *Store) pathsToSync(d digest.Digest) []string {
	file := s.blobPath(d)
	return []string{file, filepath.Dir(file), filepath.Dir(filepath.Dir(file))}
}

// startSyncs starts an fsync for each path of the blobs, and returns functions that wait for the results. The fsyncs
// run at the same time, so that they share a commit of the file system's journal.
func (s *Store) startSyncs(blobs map[digest.Digest]*newFile) map[string]func() error {
	var group errgroup.Group
	group.SetLimit(maxSyncs)
	syncs := make(map[string]func() error)
	for d := range blobs {
		for _, path := range s.pathsToSync(d) {
			if syncs[path] == nil {
				syncs[path] = sync.OnceValue(func() error { return s.syncPath(path) })
				group.Go(syncs[path])
			}
		}
	}
	return syncs
}

// finishSync handles the result of the fsyncs for a file. Another file may have replaced it meanwhile.
func (s *Store) finishSync(d digest.Digest, f *newFile, err error) {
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
		size, _ := s.Stat(d) // of a large blob, only the name may be unsynced
		s.unsynced[d] = &newFile{lost: size <= maxUnsyncedSize && s.Scrub(d) != nil}
	}
	s.syncAll()
	return err
}
