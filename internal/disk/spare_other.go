//go:build !linux

package disk

import "os"

// allocateBlocks makes an empty file occupy size bytes of disk space.
func allocateBlocks(f *os.File, size int64) error { return writeZeros(f, size) }
