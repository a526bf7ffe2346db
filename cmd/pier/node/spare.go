package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"pier/internal/disk"
)

const (
	spareFile  = "spare"
	spareSize  = 64 << 20 // at most a sixteenth of the disk
	spareCheck = 5 * time.Second
	roomPause  = time.Second
)

// spare is a file without content that reserves disk space. It is deleted when the disk is full, so that the node can
// still start, vote, lead and delete images.
type spare struct {
	path   string
	size   int64
	disk   int64 // size of the disk
	space  func() (free, reserve int64, err error)
	logger *slog.Logger
	ended  chan struct{}
}

// newSpare deletes the file if the node may need its space to start.
func newSpare(dir string, logger *slog.Logger) (*spare, error) {
	var disk syscall.Statfs_t
	if err := syscall.Statfs(dir, &disk); err != nil {
		return nil, fmt.Errorf("measure the disk: %w", err)
	}
	block := int64(disk.Bsize)
	s := &spare{
		path: filepath.Join(dir, spareFile), disk: int64(disk.Blocks) * block, logger: logger, ended: make(chan struct{}),
	}
	s.size = min(spareSize, s.disk/16)
	if int64(disk.Bavail)*block < s.size {
		s.makeRoom(false)
	}
	return s, nil
}

// makeRoom deletes the file after a write found the disk full, and reports whether to repeat the write. If the file is
// already gone and wait is false, it returns false. If wait is true, it pauses and then returns true, since clients may
// delete images meanwhile. Once the node stops, it returns false.
func (s *spare) makeRoom(wait bool) bool {
	if os.Remove(s.path) == nil {
		s.logger.Warn("the disk is full: deleted the spare file to make room; delete images, or enlarge the disk")
		return true
	}
	if !wait {
		return false
	}
	select {
	case <-s.ended:
		return false
	case <-time.After(roomPause):
		return true
	}
}

// run creates the file whenever there is enough space, until ctx ends.
func (s *spare) run(ctx context.Context) error {
	defer close(s.ended)
	tick := time.NewTicker(spareCheck)
	defer tick.Stop()
	for {
		if err := s.allocate(); err != nil {
			s.logger.Warn("there is no spare file for a full disk", "err", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

func (s *spare) allocate() error {
	if _, err := os.Stat(s.path); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	free, reserve, err := s.space()
	if err != nil || free-s.size < reserve {
		return err
	}
	f, err := disk.Create(s.path + disk.TempSuffix)
	if err != nil {
		return err
	}
	err = errors.Join(fill(f, s.size), f.Close())
	if err == nil {
		err = os.Rename(f.Name(), s.path)
	}
	if err != nil {
		err = errors.Join(err, os.Remove(f.Name()))
	}
	return err
}
