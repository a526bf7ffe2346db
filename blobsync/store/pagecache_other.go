//go:build !linux

package store

import "os"

// inPageCache returns false, since this system has no call that tells what the page cache holds.
func inPageCache(*os.File, int64, int64) bool { return false }

func dropPageCache(*os.File) {}
