//go:build !linux

package store

import "os"

// inPageCache always returns false, because only Linux has the cachestat system call.
func inPageCache(*os.File, int64, int64) bool { return false }

func dropPageCache(*os.File) {}
