//go:build !linux

package disk

import "os"

// allocateBlocks allocates disk blocks for an empty file.
func allocateBlocks(f *os.File, size int64) error { return writeZeros(f, size) }
