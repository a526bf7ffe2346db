//go:build !linux

package disk

import "os"

// writeOut syncs the whole file, because only Linux can flush a part of it.
func writeOut(f *os.File, _ int64) error { return f.Sync() }

// SyncData flushes a file. Only Linux can leave out its modification time.
func SyncData(f *os.File) error { return f.Sync() }
