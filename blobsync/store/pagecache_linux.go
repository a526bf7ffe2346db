package store

import (
	"os"

	"golang.org/x/sys/unix"
)

// dropPageCache evicts a file's clean pages from the page cache, so that the next read comes from the disk. This
// matters after a failed write: the cache may then hold data that never reached the disk, even though a later fsync
// succeeds. Dirty pages stay in the cache.
func dropPageCache(f *os.File) {
	_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
}

// inPageCache reports whether all n bytes at the page-aligned offset are in the page cache. It always returns false
// before Linux 6.5, which added the cachestat system call.
func inPageCache(f *os.File, offset, n int64) bool {
	var stat unix.Cachestat_t
	byteRange := unix.CachestatRange{Off: uint64(offset), Len: uint64(n)}
	if err := unix.Cachestat(uint(f.Fd()), &byteRange, &stat, 0); err != nil {
		return false
	}

	pageSize := int64(os.Getpagesize())
	pages := (n + pageSize - 1) / pageSize

	return int64(stat.Cache) == pages
}
