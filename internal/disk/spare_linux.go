package disk

import (
	"errors"
	"os"
	"syscall"
)

// allocateBlocks makes an empty file occupy size bytes of disk space.
func allocateBlocks(f *os.File, size int64) error {
	err := syscall.Fallocate(int(f.Fd()), 0, 0, size)
	if errors.Is(err, errors.ErrUnsupported) {
		return writeZeros(f, size)
	}

	return err
}
