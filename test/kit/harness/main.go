package harness

import (
	"testing"

	"pier/test/kit/ramdisk"
	"pier/test/kit/wait"
)

// Main runs the tests of a package that starts clusters, and fails if they leak a goroutine. Call it from TestMain.
func Main(m *testing.M) {
	ramdisk.Use()
	wait.Main(m)
}
