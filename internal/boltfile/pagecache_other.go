//go:build !linux

package boltfile

import "os"

// DropPageCache syncs a file, and returns any error from File.Sync. Only on Linux does it also evict the file from the
// page cache.
func DropPageCache(f *os.File) error { return f.Sync() }

func readAhead([]byte) {}
