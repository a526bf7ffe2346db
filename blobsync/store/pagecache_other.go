//go:build !linux

package store

import "os"

// inPageCache always returns false, because Pier asks only Linux which pages are cached.
func inPageCache(*os.File, int64, int64) bool { return false }

func dropPageCache(*os.File) {}
