// Package ramdisk keeps the temporary directories of tests in memory. This speeds up tests of whole nodes, which sync
// thousands of small files. Start with [Use]. The storage packages don't use a RAM disk, because their tests are about
// the behavior of real file systems.
package ramdisk

import (
	"os"

	"pier/test/kit/long"
)

const path = "/dev/shm"

// Use points TMPDIR at an in-memory file system, if the machine has a suitable one. Call it in TestMain. Use does
// nothing if TMPDIR is already set or long tests are enabled. CI enables long tests, so it still runs every test on a
// real disk.
func Use() {
	if os.Getenv("TMPDIR") == "" && !long.Enabled() && isSuitable() {
		_ = os.Setenv("TMPDIR", path) // Setenv fails only for an invalid name.
	}
}
