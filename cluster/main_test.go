package cluster

import (
	"testing"

	"pier/test/kit/ramdisk"
	"pier/test/kit/wait"
)

func TestMain(m *testing.M) {
	ramdisk.Use()
	wait.Main(m)
}
