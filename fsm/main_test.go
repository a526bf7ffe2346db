package fsm

import (
	"reflect"
	"testing"

	"pier/test/kit/ramdisk"
)

func TestMain(m *testing.M) {
	ramdisk.Use()
	commandRows[reflect.TypeFor[newCommand]()] = commandRow{newCommand{}, 1, ungated, ordinary}
	m.Run()
}
