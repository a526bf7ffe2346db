package fsm

import (
	"reflect"
	"testing"

	"pier/test/kit/ramdisk"
	"pier/test/kit/wait"
)

func TestMain(m *testing.M) {
	ramdisk.Use()
	wait.CollectLessOften()
	commandRows[reflect.TypeFor[newCommand]()] = commandRow{newCommand{}, 1, ungated, ordinary}
	m.Run()
}
