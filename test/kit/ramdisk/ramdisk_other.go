//go:build !linux

package ramdisk

// isSuitable reports false, because only Linux is known to have an in-memory file system at /dev/shm.
func isSuitable() bool {
	return false
}
