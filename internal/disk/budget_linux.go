package disk

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// writeOut flushes a file up to the offset end, and waits until the disk has accepted the data. Unlike fsync, it waits
// neither for the file system's journal nor for the disk's own cache, so it doesn't make the data durable.
func writeOut(f *os.File, end int64) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}

	var syncErr error
	err = raw.Control(func(fd uintptr) {
		syncErr = unix.SyncFileRange(int(fd), 0, end, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT)
	})
	if err != nil {
		return err
	}

	switch {
	case syncErr == nil:
		return nil
	case errors.Is(syncErr, unix.ENOSYS), errors.Is(syncErr, unix.EINVAL), errors.Is(syncErr, unix.EPERM):
		// Some sandboxes don't support sync_file_range.
		return f.Sync()
	default:
		return &os.PathError{Op: "sync", Path: f.Name(), Err: syncErr}
	}
}

// SyncData flushes a file's content, but not its modification time, which would cost a commit of the journal.
func SyncData(f *os.File) error {
	if err := unix.Fdatasync(int(f.Fd())); err != nil {
		return &os.PathError{Op: "sync", Path: f.Name(), Err: err}
	}
	return nil
}
