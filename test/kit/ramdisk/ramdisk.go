// Package ramdisk keeps the temporary directories of tests in memory. This speeds up tests of whole nodes, which sync
// thousands of small files. Start with [Use]. The blob store doesn't use a RAM disk, because its tests are about
// the behavior of real file systems.
package ramdisk

import (
	"os"
	"slices"
	"strings"

	"pier/test/kit/tier"
)

const path = "/dev/shm"

// Use points TMPDIR at an in-memory file system, if the machine has a suitable one. Call it in TestMain. Use does
// nothing if TMPDIR is already set, or if long tests or benchmarks are enabled. The nightly run enables long tests, so
// it runs every test on a real disk.
func Use() {
	// The flags can't be parsed here, because some test binaries also run as the pier command.
	benchmarking := slices.ContainsFunc(os.Args, func(arg string) bool { return strings.HasPrefix(arg, "-test.bench") })
	if os.Getenv("TMPDIR") != "" || tier.IsLong() || benchmarking {
		return
	}

	if isSuitable() {
		_ = os.Setenv("TMPDIR", path) // Setenv fails only for an invalid name.
	}
}
