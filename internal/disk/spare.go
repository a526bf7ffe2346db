package disk

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"pier/internal/wait"
)

// The spare file is a ballast file, whose only purpose is to occupy disk space. When the disk fills up, deleting the
// file frees enough space for the node to start, vote, act as the leader and delete images.

const (
	spareFile = "spare"
	// spareSize is the size of the spare file in bytes. On a small disk, the file takes only a sixteenth of the disk.
	spareSize = 64 << 20
	// spareCheckInterval is how often Run tries to recreate a missing spare file.
	spareCheckInterval = 5 * time.Second
	// fullDiskPause is how long MakeRoom delays a retry when it has nothing left to delete.
	fullDiskPause = time.Second
)

func (s *Space) spareSize(u Usage) int64 { return min(cmp.Or(s.SpareSize, spareSize), u.Size/16) }

// MakeRoomToStart frees space with MakeRoom if usage shows that the disk may be too full for the node to start.
func (s *Space) MakeRoomToStart(usage Usage) {
	if usage.Free < s.spareSize(usage) {
		s.MakeRoom(false)
	}
}

// MakeRoom frees space after a write has failed on a full disk, and reports whether the caller should retry the write.
// It deletes cached files if it can, and otherwise the spare file.
//
// If nothing is left to delete, MakeRoom returns false, unless keepTrying is set. In that case it pauses for a second
// and returns true, because space may be freed in the meantime. MakeRoom gives up once Run has returned.
func (s *Space) MakeRoom(keepTrying bool) bool {
	if s.Cached != nil {
		before := s.Cached()
		_ = s.Ensure(0)
		if s.Cached() < before {
			return true
		}
	}

	if err := os.Remove(filepath.Join(s.dir, spareFile)); err == nil {
		s.logger.Warn("the disk is full: deleted the spare file to make room; delete images, or enlarge the disk")
		return true
	}

	if !keepTrying {
		return false
	}

	select {
	case <-s.ended:
		return false
	case <-time.After(fullDiskPause):
		return true
	}
}

// Run maintains the spare file until ctx is canceled, creating it whenever it is missing and the disk has enough free
// space. Run may be called only once. It logs failures and always returns nil.
func (s *Space) Run(ctx context.Context) error {
	defer close(s.ended)

	alreadyWarned := false
	check := func() {
		err := s.makeSpare()
		if err != nil && !alreadyWarned {
			s.logger.Warn("can't create the spare file that reserves disk space for emergencies", "err", err)
		}
		alreadyWarned = err != nil
	}

	check()
	wait.Every(ctx, spareCheckInterval, check)
	return nil
}

// makeSpare creates the spare file, unless the file exists or would cut into the reserve.
func (s *Space) makeSpare() error {
	path := filepath.Join(s.dir, spareFile)
	if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
		return err
	}

	usage, err := s.measure()
	if err != nil {
		return err
	}
	if !usage.Fits(s.spareSize(usage)) {
		return nil
	}

	f, err := Create(path + TempSuffix)
	if err != nil {
		return err
	}

	if err := errors.Join(allocateBlocks(f, s.spareSize(usage)), f.Close()); err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}

	if err := os.Rename(f.Name(), path); err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}

	return nil
}

// writeZeros fills an empty file with at least size zero bytes. It is the fallback for systems without fallocate.
func writeZeros(f *os.File, size int64) error {
	w := new(Budget).Writer(f, 0)
	zeros := make([]byte, 1<<20)

	for written := int64(0); written < size; written += int64(len(zeros)) {
		if _, err := w.Write(zeros); err != nil {
			return errors.Join(err, w.Wait())
		}
	}

	return w.Wait()
}
