package store

import (
	"os"

	"golang.org/x/sys/unix"
)

// dropPageCache removes a file from the page cache, so that the next read comes from the disk. After a failed write,
// the cache may have bytes that the disk lacks, and a later fsync succeeds. Bytes that the kernel still has to write
// stay in the cache.
func dropPageCache(f *os.File) { _ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) }

// inPageCache reports whether n bytes of a file are in the page cache. Before Linux 6.5 it returns false.
func inPageCache(f *os.File, at, n int64) bool {
	var got unix.Cachestat_t
	err := unix.Cachestat(uint(f.Fd()), &unix.CachestatRange{Off: uint64(at), Len: uint64(n)}, &got, 0)
	page := int64(os.Getpagesize())
	return err == nil && int64(got.Cache) == (n+page-1)/page
}
