package boltfile

import (
	"os"

	"golang.org/x/sys/unix"
)

// DropPageCache syncs a file and evicts it from the page cache, so that the next reads come from the disk. This matters
// after a failed write, when Linux may go on serving pages that never reached the disk. DropPageCache fails if fsync or
// fadvise does.
func DropPageCache(f *os.File) error {
	if err := f.Sync(); err != nil {
		return err
	}
	return unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
}

// readAhead loads a memory-mapped file sequentially, which is faster than faulting its pages in as the tree is walked.
// It does nothing before Linux 5.14. Errors can be ignored, because an unreadable page fails again when it is used.
func readAhead(mapped []byte) { _ = unix.Madvise(mapped, unix.MADV_POPULATE_READ) }
