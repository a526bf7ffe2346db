package store

import (
	"bytes"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// dropPageCache evicts a file's clean pages from the page cache, so that the next read comes from the disk. This
// matters after a failed write: the cache may then hold data that never reached the disk, even though a later fsync
// succeeds. Dirty pages stay in the cache.
func dropPageCache(f *os.File) {
	_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
}

// inPageCache reports whether all n bytes at the page-aligned offset are in the page cache.
func inPageCache(f *os.File, offset, n int64) bool {
	var stat unix.Cachestat_t
	byteRange := unix.CachestatRange{Off: uint64(offset), Len: uint64(n)}
	if err := unix.Cachestat(uint(f.Fd()), &byteRange, &stat, 0); err != nil {
		return isResident(f, offset, n)
	}

	return int64(stat.Cache) == pagesFor(n)
}

// isResident replaces cachestat before Linux 6.5, and in containers that block that system call.
func isResident(f *os.File, offset, n int64) bool {
	// Linux claims that all pages are resident if the process neither owns the file nor may write to it, and sandboxes
	// may always claim that. A page far beyond the end of the file exposes such claims.
	const beyondEnd = 1 << 40
	isTruthful := residentPages(f, beyondEnd, 1) == 0

	return isTruthful && residentPages(f, offset, n) == pagesFor(n)
}

// residentPages returns how many pages of the range mincore(2) reports as cached, or -1 if it can't tell.
func residentPages(f *os.File, offset, n int64) int64 {
	mapped, err := unix.Mmap(int(f.Fd()), offset, int(n), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return -1
	}
	defer func() { _ = unix.Munmap(mapped) }()

	pages := make([]byte, pagesFor(n))
	_, _, errno := unix.Syscall(unix.SYS_MINCORE,
		uintptr(unsafe.Pointer(&mapped[0])), uintptr(n), uintptr(unsafe.Pointer(&pages[0])))
	if errno != 0 {
		return -1
	}

	return int64(bytes.Count(pages, []byte{1}))
}

func pagesFor(n int64) int64 {
	pageSize := int64(os.Getpagesize())
	return (n + pageSize - 1) / pageSize
}
