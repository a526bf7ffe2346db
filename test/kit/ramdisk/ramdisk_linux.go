package ramdisk

import "golang.org/x/sys/unix"

// minFree is the free space in bytes that the tests need when many packages run at once.
const minFree = 4 << 30

// isSuitable reports whether the file system is large enough, and can run the binaries that tests build. Inside a
// container, neither is usually true.
func isSuitable() bool {
	var stat unix.Statfs_t
	if err := unix.Statfs(path, &stat); err != nil {
		return false
	}

	free := stat.Bavail * uint64(stat.Bsize)
	return free >= minFree && stat.Flags&unix.ST_NOEXEC == 0 && unix.Access(path, unix.W_OK) == nil
}
