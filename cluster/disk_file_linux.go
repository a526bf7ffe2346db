package cluster

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// fileID returns a string that changes when the file at path is replaced by a copy. It combines the inode number with
// the creation time, because file systems reuse the inode numbers of deleted files.
func fileID(path string) (string, error) {
	var stat unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_INO|unix.STATX_BTIME, &stat)

	// Linux before 4.11 has no statx, and some container runtimes forbid it.
	unsupported := errors.Is(err, unix.ENOSYS) || errors.Is(err, unix.EPERM)
	noCreationTime := err == nil && stat.Mask&unix.STATX_BTIME == 0
	if unsupported || noCreationTime {
		return inodeID(path)
	}

	return fmt.Sprintf("%d %d.%09d", stat.Ino, stat.Btime.Sec, stat.Btime.Nsec), err
}
