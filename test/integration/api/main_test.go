package api

import (
	"testing"

	"pier/test/kit/ramdisk"
)

func TestMain(m *testing.M) {
	ramdisk.Use()
	m.Run()
}
