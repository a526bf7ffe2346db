package disk

import (
	"errors"
	"os"
	"syscall"
)

// allocateBlocks allocates disk blocks for an empty file.
func allocateBlocks(f *os.File, size int64) error {
	if err := syscall.Fallocate(int(f.Fd()), 0, 0, size); !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	return writeZeros(f, size)
}
