//go:build !linux

package boltfile

import "os"

// DropPageCache only syncs a file, since this system has no call that drops its pages.
func DropPageCache(f *os.File) error { return f.Sync() }

// SyncData makes a file's bytes durable.
func SyncData(f *os.File) error { return f.Sync() }

func readAhead([]byte) {}
