//go:build !linux

package ramdisk

// isSuitable reports false, because only Linux is known to have a file system in memory at that path.
func isSuitable() bool {
	return false
}
