package disk

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"pier/internal/wait"
)

// The spare file has no content, and only takes disk space. It is deleted when the disk is full, so that the node can
// still start, vote, lead and delete images.

const (
	spareFile          = "spare"
	spareSize          = 64 << 20 // at most a sixteenth of the disk
	spareCheckInterval = 5 * time.Second
	fullDiskPause      = time.Second
)

func (u Usage) spareSize() int64 { return min(spareSize, u.Size/16) }

// MakeRoomToStart deletes the spare file if a node that starts with this usage may need its space.
func (s *Space) MakeRoomToStart(u Usage) {
	if u.Free < u.spareSize() {
		s.MakeRoom(false)
	}
}

// MakeRoom deletes cached files, or else the spare file, after a write found the disk full. It reports whether to
// repeat the write. If these files are gone and wait is false, it returns false. If wait is true, it pauses and then
// returns true, since clients may delete images meanwhile. Once Run has returned, it returns false.
func (s *Space) MakeRoom(wait bool) bool {
	if s.Cached != nil {
		before := s.Cached()
		if _ = s.Ensure(0); s.Cached() < before {
			return true
		}
	}
	if os.Remove(filepath.Join(s.dir, spareFile)) == nil {
		s.logger.Warn("the disk is full: deleted the spare file to make room; delete images, or enlarge the disk")
		return true
	}
	if !wait {
		return false
	}
	select {
	case <-s.ended:
		return false
	case <-time.After(fullDiskPause):
		return true
	}
}

// Run makes the spare file whenever there is enough space, until ctx ends. It may be called once, and returns nil.
func (s *Space) Run(ctx context.Context) error {
	defer close(s.ended)
	failed := false
	check := func() {
		err := s.makeSpare()
		if err != nil && !failed {
			s.logger.Warn("there is no spare file for a full disk", "err", err)
		}
		failed = err != nil
	}
	check()
	wait.Every(ctx, spareCheckInterval, check)
	return nil
}

func (s *Space) makeSpare() error {
	path := filepath.Join(s.dir, spareFile)
	if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	u, err := s.measure()
	if err != nil || !u.Fits(u.spareSize()) {
		return err
	}
	f, err := Create(path + TempSuffix)
	if err != nil {
		return err
	}
	err = errors.Join(allocateBlocks(f, u.spareSize()), f.Close())
	if err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		err = errors.Join(err, os.Remove(f.Name()))
	}
	return err
}

// writeZeros fills an empty file on a file system that can't allocate blocks otherwise.
func writeZeros(f *os.File, size int64) error {
	w := new(Budget).Writer(f, 0)
	for chunk := make([]byte, 1<<20); size > 0; size -= int64(len(chunk)) {
		if _, err := w.Write(chunk); err != nil {
			return errors.Join(err, w.Wait())
		}
	}
	return w.Wait()
}
