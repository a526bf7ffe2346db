package cluster

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// fileID identifies a file, so that a copy in its place is recognized. File systems reuse the inode number of a deleted
// file, but not with the same creation time. Linux before 4.11 has no statx, and some container runtimes forbid it.
func fileID(path string) (string, error) {
	var x unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_INO|unix.STATX_BTIME, &x)
	if errors.Is(err, unix.ENOSYS) || errors.Is(err, unix.EPERM) || err == nil && x.Mask&unix.STATX_BTIME == 0 {
		return inodeID(path)
	}
	return fmt.Sprintf("%d %d.%09d", x.Ino, x.Btime.Sec, x.Btime.Nsec), err
}
