// Package ramdisk speeds up tests of whole nodes, which sync thousands of small files, by keeping their temporary
// directories in memory. Start with Use. Tests of the storage packages don't use it, because file systems are their
// subject.
package ramdisk

import (
	"os"

	"pier/test/kit/long"
)

const path = "/dev/shm"

// Use points TMPDIR at a file system in memory, if the machine has a suitable one. Call it in TestMain. It does nothing
// if TMPDIR is already set, and in the long test run, so CI still runs every test on a real disk.
func Use() {
	if os.Getenv("TMPDIR") == "" && !long.Enabled() && isSuitable() {
		_ = os.Setenv("TMPDIR", path) // Setenv fails only for an invalid name.
	}
}
