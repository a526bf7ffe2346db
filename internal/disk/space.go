package disk

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"syscall"
)

// ErrNoSpace says that a write would use the reserve, or that the disk has refused it for lack of space.
var ErrNoSpace = errors.New("the disk is full except for its reserved space; add disk space")

// ErrNoInodes says that the disk can't take more files, however many bytes are free. It matches ErrNoSpace.
var ErrNoInodes error = noInodesError{}

type noInodesError struct{}

func (noInodesError) Unwrap() error { return ErrNoSpace }

func (noInodesError) Error() string {
	return "the disk is full: it has run out of inodes; delete files, or enlarge the file system"
}

// IsFull reports whether the file system has refused a write because the disk or a quota is full.
func IsFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// Reserve is disk space to keep free: Bytes, or a share of the disk if Bytes is 0.
type Reserve struct {
	Share float64 // from 0 to 1
	Bytes int64
}

// Space decides whether there is room on the disk of a data directory. It is safe for concurrent use.
//
// There are two kinds of writes. Blobs and manifests can be refused, so they ask first (Check, Ensure), and stop at the
// reserve. The log and the state can't be refused, so they use the reserve, and call MakeRoom if even that is gone.
type Space struct {
	// MinReserve returns how many bytes must stay free even if the reserve is smaller. Reclaim removes files that can be
	// spared, for as long as lacks returns true; lacks(n) reports whether the write would not fit with n more bytes.
	// Cached returns the size of a cache that Reclaim can remove. All may be nil. Set them before a goroutine uses the
	// Space.
	MinReserve func() int64
	Reclaim    func(lacks func(n int64) bool)
	Cached     func() int64

	// Stat measures the file system of a directory. It asks the operating system unless a test replaces it.
	Stat func(dir string) (Stats, error)

	dir        string
	reserve    Reserve
	logger     *slog.Logger
	reclaiming sync.Mutex
	ended      chan struct{} // closed when Run returns
}

// NewSpace returns the Space of the disk that dir is on.
func NewSpace(dir string, reserve Reserve, logger *slog.Logger) *Space {
	return &Space{Stat: Stat, dir: dir, reserve: reserve, logger: logger, ended: make(chan struct{})}
}

// Stats is what a file system reports about itself.
type Stats struct {
	Size, Free         int64  // bytes; Free excludes the space that only root may use
	Inodes, FreeInodes uint64 // both are 0 on file systems that allocate inodes on demand
}

// Stat measures the file system that dir is on.
func Stat(dir string) (Stats, error) {
	var st syscall.Statfs_t
	if err := syscall.Statfs(dir, &st); err != nil {
		return Stats{}, err
	}

	block := int64(st.Bsize)
	return Stats{
		Size: int64(st.Blocks) * block, Free: int64(st.Bavail) * block,
		Inodes: st.Files, FreeInodes: st.Ffree,
	}, nil
}

// Usage describes a disk, in bytes.
type Usage struct {
	Size    int64
	Free    int64 // 0 if the disk has no room for more files
	Reserve int64 // the part of Free that must stay free

	OutOfInodes bool // too few inodes are free
}

// Fits reports whether n more bytes leave the reserve free.
func (u Usage) Fits(n int64) bool { return u.Free-n >= u.Reserve }

// minFreeInodes is how many inodes must be free. On a small disk, 5% of all inodes are enough.
const minFreeInodes = 1000

// Usage measures the disk. The cache counts as free.
func (s *Space) Usage() (Usage, error) {
	u, err := s.measure()
	if err == nil && s.Cached != nil {
		u.Free += s.Cached()
	}
	return u, err
}

func (s *Space) measure() (Usage, error) {
	stats, err := s.Stat(s.dir)
	if err != nil {
		return Usage{}, fmt.Errorf("measure the disk: %w", err)
	}

	u := Usage{Size: stats.Size, Free: stats.Free, Reserve: s.reserve.Bytes}
	if u.Reserve <= 0 {
		u.Reserve = int64(float64(u.Size) * s.reserve.Share)
	}
	if s.MinReserve != nil {
		u.Reserve = max(u.Reserve, s.MinReserve())
	}
	if stats.FreeInodes < min(minFreeInodes, stats.Inodes/20) {
		u.Free = 0
		u.OutOfInodes = true
	}
	return u, nil
}

// Check returns ErrNoSpace if n more bytes would use the reserve, unless files are removed first. If the disk
// lacks inodes, the error is ErrNoInodes.
func (s *Space) Check(n int64) error {
	u, err := s.measure()
	switch {
	case err != nil:
		return err
	case u.OutOfInodes:
		return ErrNoInodes
	case !u.Fits(n):
		return ErrNoSpace
	}
	return nil
}

// Ensure is like Check, but calls Reclaim before it returns ErrNoSpace.
func (s *Space) Ensure(n int64) error {
	if err := s.Check(n); !errors.Is(err, ErrNoSpace) || s.Reclaim == nil {
		return err
	}
	s.reclaiming.Lock()
	defer s.reclaiming.Unlock()
	lacks := func(more int64) bool { return errors.Is(s.Check(n+more), ErrNoSpace) }
	if lacks(0) { // else another call has made space meanwhile
		s.Reclaim(lacks)
	}
	return s.Check(n)
}
