package disk

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// writeOut waits until the disk has taken a file's bytes up to end. Unlike fsync, it waits neither for the file
// system's journal nor for a flush of the disk's cache.
func writeOut(f *os.File, end int64) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	if closed := raw.Control(func(fd uintptr) {
		err = unix.SyncFileRange(int(fd), 0, end, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT)
	}); closed != nil {
		return closed
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, unix.ENOSYS), errors.Is(err, unix.EINVAL), errors.Is(err, unix.EPERM): // a sandbox lacks the call
		return f.Sync()
	}
	return &os.PathError{Op: "sync", Path: f.Name(), Err: err}
}
