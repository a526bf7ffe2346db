package apply

import (
	"flag"
	"reflect"
	"testing"

	"pier/api/client"
	"pier/test/kit/golden"
)

var update = flag.Bool("update", false, "record the new keys of the file")

func TestKeysAreStable(t *testing.T) {
	inventory := golden.Inventory{}
	addKeys(inventory, "file", reflect.TypeFor[File]())

	golden.Grows(t, "keys", inventory, *update)
}

// addKeys adds the keys that a value of the given type may have, at any depth.
func addKeys(inventory golden.Inventory, path string, t reflect.Type) {
	switch {
	case t == reflect.TypeFor[client.UpstreamSettings]():
		inventory.Add(path, client.UpstreamSettingNames...)

	case t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice:
		addKeys(inventory, path, t.Elem())

	case t.Kind() == reflect.Struct:
		for key, field := range fields(reflect.New(t).Elem()) {
			inventory.Add(path, key)
			addKeys(inventory, path+"."+key, field.Type())

			for alias, name := range keyAliases {
				if name == key {
					inventory.Add(path, alias)
				}
			}
		}
	}
}
