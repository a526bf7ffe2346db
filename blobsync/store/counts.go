package store

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"sync"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// Counting the blobs takes a system call for each file, so a large store saves its counts when the node stops. The next
// Open counts only the directories that have changed since. Other differences, such as a file that was truncated by
// hand, are corrected whenever a directory is walked.

const (
	countsFile = "counts"

	// minSavedBlobs is the number of blobs from which saving the counts is worthwhile.
	minSavedBlobs = 10_000
)

// tally is a number of blobs and their total size in bytes.
type tally struct{ Blobs, Bytes int64 }

// folderCount counts the blobs whose digests have the same first byte.
type folderCount struct {
	mu      sync.Mutex // held while a file enters or leaves the folder
	tally   tally
	changes uint64 // how many files have entered or left the folder
}

func (c *folderCount) version() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.changes
}

func (c *folderCount) isEmpty() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.tally == tally{}
}

// savedCount is the entry for one folder in countsFile.
type savedCount struct {
	Tally   tally
	Changed [2]int64 // see changeTimes
}

// Count returns the number of blobs and their total size in bytes, including cached blobs.
func (s *files) Count() (blobs, bytes int64) { return s.blobs.Load(), s.bytes.Load() }

// countMove calls rename, which moves the file of d into or out of blobs/. If that succeeds, it adds change to the
// counts. The digest must be valid.
func (s *files) countMove(d digest.Digest, change tally, rename func() error) error {
	folder, err := strconv.ParseUint(d.Encoded()[:2], 16, 8)
	if err != nil {
		return err
	}

	count := &s.counts[folder]
	count.mu.Lock()
	defer count.mu.Unlock()

	if err := rename(); err != nil {
		return err
	}

	count.changes++
	s.addCount(count, change)
	return nil
}

// correctCount replaces a folder's count with what a walk has found, unless files have moved since the given version.
func (s *files) correctCount(folder int, version uint64, found tally) {
	count := &s.counts[folder]
	count.mu.Lock()
	defer count.mu.Unlock()

	if count.changes == version {
		s.addCount(count, tally{Blobs: found.Blobs - count.tally.Blobs, Bytes: found.Bytes - count.tally.Bytes})
	}
}

// addCount adjusts a folder's count and the store's totals. The caller must hold count.mu.
func (s *files) addCount(count *folderCount, change tally) {
	count.tally.Blobs += change.Blobs
	count.tally.Bytes += change.Bytes

	s.blobs.Add(change.Blobs)
	s.bytes.Add(change.Bytes)
}

// changeTimes returns when a folder's directory last changed for each digest algorithm, in Unix nanoseconds. The time
// is 0 for a missing directory.
func (s *files) changeTimes(folder int) (times [2]int64) {
	for i, algorithm := range []string{"sha256", "sha512"} {
		var stat unix.Stat_t
		if err := unix.Stat(s.path("blobs", algorithm, fmt.Sprintf("%02x", folder)), &stat); err == nil {
			times[i] = stat.Ctim.Nano()
		}
	}

	return times
}

// SaveCounts lets the next Open of a large store skip counting its blobs. Call it when the store is no longer in use.
// It fails if the disk refuses the write, which only makes the next Open slower.
func (s *Store) SaveCounts() error {
	if s.blobs.Load() < minSavedBlobs || s.Disk.Fault() != nil {
		return nil
	}

	return s.writeCounts()
}

func (s *files) writeCounts() error {
	var saved [Folders]savedCount
	for folder := range Folders {
		count := &s.counts[folder]

		count.mu.Lock()
		saved[folder] = savedCount{Tally: count.tally, Changed: s.changeTimes(folder)}
		count.mu.Unlock()
	}

	return writeRecord(s.path(countsFile), saved)
}

// countBlobs initializes the totals that Count returns. It reads several directories concurrently, because after a
// reboot the work is limited by disk latency rather than by the CPU.
func (s *files) countBlobs() error {
	var saved [Folders]savedCount
	hasSaved := readRecord(s.path(countsFile), &saved)
	if hasSaved {
		_ = os.Remove(s.path(countsFile)) // If the file stays, the change times still reveal its outdated entries.
	}

	var group errgroup.Group
	group.SetLimit(8)
	for _, folder := range s.usedFolders() {
		if hasSaved && saved[folder].Changed == s.changeTimes(folder) {
			s.correctCount(folder, 0, saved[folder].Tally)
			continue
		}

		group.Go(func() error {
			return s.WalkFolder(context.Background(), folder, func(digest.Digest, int64) error { return nil })
		})
	}

	return group.Wait()
}
