package blobsync

import (
	"testing"

	"pier/test/kit/ramdisk"
	"pier/test/kit/wait"
)

func TestMain(m *testing.M) {
	ramdisk.Use()
	wait.CollectLessOften()
	m.Run()
}
