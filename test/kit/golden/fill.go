package golden

import (
	"net/netip"
	"reflect"
	"strings"
	"time"
)

// fill sets v and all of its exported fields to values other than zero, so that a golden file omits no field.
// Strings are set to text, or to the name of their field. The type of v must not be recursive.
func fill(v reflect.Value, text string) {
	switch v.Type() {
	case reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Date(2026, 1, 2, 3, 4, 5, 6, time.UTC)))
		return
	case reflect.TypeFor[netip.Addr]():
		v.Set(reflect.ValueOf(netip.MustParseAddr("192.0.2.1")))
		return
	}

	switch v.Kind() {
	case reflect.Struct:
		for field, value := range v.Fields() {
			if field.Type == reflect.SliceOf(v.Type()) {
				continue // Filling a recursive type would never end.
			}
			if field.IsExported() || field.Anonymous {
				fill(value, strings.ToLower(field.Name))
			}
		}
	case reflect.Pointer:
		v.Set(filled(v.Type().Elem(), text).Addr())
	case reflect.Slice:
		v.Set(reflect.Append(v, filled(v.Type().Elem(), text)))
	case reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(filled(v.Type().Key(), "key"), filled(v.Type().Elem(), text))
	case reflect.String, reflect.Interface:
		v.Set(reflect.ValueOf(text).Convert(v.Type()))
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Float32, reflect.Float64:
		v.SetFloat(1.5)
	case reflect.Int64, reflect.Uint64:
		// This value doesn't fit into 32 bits, so the test fails if someone narrows the field's type.
		v.Set(reflect.ValueOf(int64(5e9)).Convert(v.Type()))
	default:
		v.Set(reflect.ValueOf(1).Convert(v.Type()))
	}
}

func filled(t reflect.Type, text string) reflect.Value {
	v := reflect.New(t).Elem()
	fill(v, text)
	return v
}
