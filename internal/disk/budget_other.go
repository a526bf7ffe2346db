//go:build !linux

package disk

import "os"

// writeOut waits until the disk has taken a file's bytes.
func writeOut(f *os.File, _ int64) error { return f.Sync() }
