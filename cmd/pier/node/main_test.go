package node

import (
	"testing"

	"pier/test/kit/ramdisk"
	"pier/test/kit/wait"
)

func TestMain(m *testing.M) {
	ramdisk.Use()
	wait.SetParallel(6)
	wait.Main(m)
}
