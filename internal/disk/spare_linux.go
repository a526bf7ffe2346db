package disk

import (
	"os"
	"syscall"
)

// allocateBlocks allocates disk blocks for an empty file.
func allocateBlocks(f *os.File, size int64) error { return syscall.Fallocate(int(f.Fd()), 0, 0, size) }
