//go:build !linux

package disk

import "os"

// allocateBlocks allocates disk blocks for an empty file.
func allocateBlocks(f *os.File, size int64) error {
	for chunk := make([]byte, 1<<20); size > 0; size -= int64(len(chunk)) {
		if _, err := f.Write(chunk); err != nil {
			return err
		}
	}
	return nil
}
