package boltfile

import (
	"os"

	"golang.org/x/sys/unix"
)

// DropPageCache syncs a file, and makes the next reads come from the disk. After a failed write, Linux may keep pages
// in memory that the disk lacks.
func DropPageCache(f *os.File) error {
	if err := f.Sync(); err != nil {
		return err
	}
	return unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
}

// SyncData makes a file's bytes durable. Unlike File.Sync, it doesn't wait for the modification time.
func SyncData(f *os.File) error {
	if err := unix.Fdatasync(int(f.Fd())); err != nil {
		return &os.PathError{Op: "sync", Path: f.Name(), Err: err}
	}
	return nil
}

// readAhead reads a mapped file from its beginning to its end, which is faster than in the order of its tree. It does
// nothing before Linux 5.14. An unreadable page fails again when it is used.
func readAhead(mapped []byte) { _ = unix.Madvise(mapped, unix.MADV_POPULATE_READ) }
