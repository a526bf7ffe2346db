package disk

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"syscall"
)

// ErrNoSpace means that a write would cut into the disk's reserved space, or that the disk is completely full.
var ErrNoSpace = errors.New("the disk is full except for its reserved space; add disk space")

// ErrNoInodes means that the disk can't hold more files, no matter how many bytes are free. It matches ErrNoSpace.
var ErrNoInodes error = noInodesError{}

type noInodesError struct{}

func (noInodesError) Unwrap() error { return ErrNoSpace }

func (noInodesError) Error() string {
	return "the disk is full: it has run out of inodes; delete files, or enlarge the file system"
}

// IsFull reports whether the file system has refused a write because the disk or a quota is full.
func IsFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// Reserve specifies how much disk space to keep free.
type Reserve struct {
	Share float64 // a fraction of the disk's size, from 0 to 1; used only if Bytes is 0
	Bytes int64
}

// Space decides whether the disk of a data directory has enough free space for a write. It is safe for concurrent use,
// but its exported fields must be set before the first use.
//
// There are two kinds of writes. Pushes of blobs and manifests can be refused, so they call Check or Ensure first, and
// leave the reserve untouched. Writes to the Raft log and the state file can't be refused, so they may use the reserve,
// and call MakeRoom if even the reserve is exhausted.
type Space struct {
	// MinReserve returns a lower bound for the reserve of a disk with the given size, in bytes. It may be nil.
	MinReserve func(diskSize int64) int64
	// Borrowed returns how many bytes of the reserve a temporary file is using. The reserve shrinks by that amount, so
	// that the file doesn't cause pushes to be refused. Borrowed may be nil.
	Borrowed func() int64
	// Reclaim deletes dispensable files for as long as lacks returns true. lacks(n) reports whether there is still too
	// little space for the pending write plus n more bytes. Reclaim may be nil.
	Reclaim func(lacks func(n int64) bool)
	// Cached returns how many bytes of cached files Reclaim could delete. It may be nil.
	Cached func() int64

	// Stat measures the file system of a directory. It asks the operating system unless a test replaces it.
	Stat func(dir string) (Stats, error)
	// SpareSize lets tests shrink the spare file to this many bytes. Zero selects the default.
	SpareSize int64

	dir        string
	reserve    Reserve
	logger     *slog.Logger
	reclaiming sync.Mutex    // is held while Reclaim runs
	ended      chan struct{} // is closed when Run returns
}

// NewSpace returns a Space that keeps the given reserve free on the disk that holds dir.
func NewSpace(dir string, reserve Reserve, logger *slog.Logger) *Space {
	return &Space{Stat: Stat, dir: dir, reserve: reserve, logger: logger, ended: make(chan struct{})}
}

// Stats is what a file system reports about itself.
type Stats struct {
	Size, Free         int64  // bytes; Free excludes the space that only root may use
	Inodes, FreeInodes uint64 // both are 0 on file systems that allocate inodes on demand
}

// Stat measures the file system that holds dir. It returns any error from statfs, for example if dir doesn't exist.
func Stat(dir string) (Stats, error) {
	var st syscall.Statfs_t
	if err := syscall.Statfs(dir, &st); err != nil {
		return Stats{}, err
	}

	block := int64(st.Bsize)
	return Stats{
		Size:       int64(st.Blocks) * block,
		Free:       int64(st.Bavail) * block,
		Inodes:     st.Files,
		FreeInodes: st.Ffree,
	}, nil
}

// Usage describes the size and the free space of a disk, in bytes.
type Usage struct {
	Size    int64
	Free    int64 // is reported as 0 if the disk has run out of inodes
	Reserve int64 // the part of Free that must stay free

	OutOfInodes bool // too few inodes are free
}

// Fits reports whether n more bytes can be written without cutting into the reserve.
func (u Usage) Fits(n int64) bool { return u.Free-n >= u.Reserve }

// minFreeInodes is how many inodes must stay free. On a small disk, 5% of all inodes are enough.
const minFreeInodes = 1000

// Usage measures the disk. Cached files count as free space, because they can be deleted at any time. Usage fails if
// the file system can't be queried.
func (s *Space) Usage() (Usage, error) {
	usage, err := s.measure()
	if err != nil {
		return Usage{}, err
	}

	if s.Cached != nil {
		usage.Free += s.Cached()
	}
	return usage, nil
}

// measure is like Usage, but counts cached files as used space.
func (s *Space) measure() (Usage, error) {
	stats, err := s.Stat(s.dir)
	if err != nil {
		return Usage{}, fmt.Errorf("measure the disk: %w", err)
	}

	usage := Usage{Size: stats.Size, Free: stats.Free, Reserve: s.reserve.Bytes}
	if usage.Reserve <= 0 {
		usage.Reserve = int64(float64(usage.Size) * s.reserve.Share)
	}
	if s.MinReserve != nil {
		usage.Reserve = max(usage.Reserve, s.MinReserve(usage.Size))
	}
	if s.Borrowed != nil {
		usage.Reserve = max(usage.Reserve-s.Borrowed(), 0)
	}

	if stats.FreeInodes < min(minFreeInodes, stats.Inodes/20) {
		usage.Free = 0
		usage.OutOfInodes = true
	}

	return usage, nil
}

// Check returns ErrNoSpace if writing n more bytes would cut into the reserve, and ErrNoInodes if the disk has run out
// of inodes. Unlike Ensure, it never deletes files to free space.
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

// Ensure is like Check, but if n bytes don't fit, it first calls Reclaim to free space. It returns ErrNoSpace or
// ErrNoInodes only if that wasn't enough.
func (s *Space) Ensure(n int64) error {
	err := s.Check(n)
	if !errors.Is(err, ErrNoSpace) || s.Reclaim == nil {
		return err
	}

	s.reclaiming.Lock()
	defer s.reclaiming.Unlock()

	// Check again, because another goroutine may have freed enough space while this one waited for the lock.
	lacks := func(extra int64) bool { return errors.Is(s.Check(n+extra), ErrNoSpace) }
	if lacks(0) {
		s.Reclaim(lacks)
	}

	return s.Check(n)
}
