package jsonlimit

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"reflect"
	"sync"
)

// ErrTooDense means that decoding a JSON text could take too much memory.
var ErrTooDense = errors.New("the JSON has too many elements, or its keys are too long")

// MaxPath limits [Shape.Path], in bytes. To report a mistake, encoding/json builds the path to it, which takes up to
// twenty times as much memory as those keys.
const MaxPath = 64 << 10

// mapEntrySize is roughly the memory in bytes that an entry of a map needs in addition to its value.
const mapEntrySize = 48

// Check returns ErrTooDense if the slices and maps that result from decoding data into target could take more than
// budget bytes. It assumes that each element goes into target's most expensive slice or map. Strings aren't counted,
// because their memory is proportional to their JSON. Check also returns ErrTooDense if data exceeds MaxPath. It is
// safe for concurrent use, and doesn't change target.
func Check(data []byte, target any, budget int64) error {
	cost := costOf(reflect.TypeOf(target))
	if len(data) <= MaxPath && int64(len(data))*max(cost.element, cost.member) <= budget {
		return nil
	}

	shape := Measure(data)
	if shape.Path > MaxPath || int64(shape.Elements)*cost.element+int64(shape.Members)*cost.member > budget {
		return ErrTooDense
	}
	return nil
}

// Unmarshal calls Check, and then json.Unmarshal. It returns the errors of both.
func Unmarshal(data []byte, target any, budget int64) error {
	if err := Check(data, target, budget); err != nil {
		return err
	}
	return json.Unmarshal(data, target)
}

// Shape holds the properties of a JSON text that decide how much memory its decoding takes.
type Shape struct {
	// Elements is the total number of array elements, and Members that of object members. An empty array or object
	// counts as having one.
	Elements, Members int
	// Path is the greatest length in bytes of the keys that lead to one value, taken together.
	Path int
}

// Measure returns the shape of a JSON text. It stops at the first mistake, as encoding/json does, and once the path
// exceeds MaxPath.
func Measure(data []byte) Shape {
	decoder := jsontext.NewDecoder(bytes.NewBuffer(data), json.DefaultOptionsV1())

	var shape Shape
	paths := []int{0} // For each depth, this holds the length of the keys that lead to the current value.

	for shape.Path <= MaxPath {
		start := decoder.InputOffset()
		if _, err := decoder.ReadToken(); err != nil {
			break
		}

		// The length of an object counts both its keys and its values. An opening bracket stands for the first entry.
		depth := decoder.StackDepth()
		container, length := decoder.StackIndex(depth)
		isKey := container == jsontext.KindBeginObject && length%2 == 1

		switch {
		case container == jsontext.KindBeginArray && length != 1:
			shape.Elements++
		case container == jsontext.KindBeginObject && length == 0, isKey && length > 1:
			shape.Members++
		}

		if length == 0 {
			paths = append(paths[:depth], paths[depth-1])
		}
		if isKey {
			// Token.String would copy the key, which may be huge.
			_, key, _ := bytes.Cut(data[start:decoder.InputOffset()-1], []byte(`"`))
			paths[depth] = paths[depth-1] + len(key)
			shape.Path = max(shape.Path, paths[depth])
		}
	}
	return shape
}

// cost holds the most memory, in bytes, that one array element and one object member can take in a type.
type cost struct{ element, member int64 }

// costs maps each reflect.Type to its cost.
var costs sync.Map

func costOf(t reflect.Type) cost {
	if known, ok := costs.Load(t); ok {
		return known.(cost)
	}

	var total cost
	total.include(t, make(map[reflect.Type]bool))
	costs.Store(t, total)
	return total
}

// include raises c to the cost of the slices and maps that t contains.
func (c *cost) include(t reflect.Type, seen map[reflect.Type]bool) {
	if seen[t] {
		return
	}
	seen[t] = true

	switch t.Kind() {
	case reflect.Slice:
		c.element = max(c.element, sizeOf(t.Elem()))
		c.include(t.Elem(), seen)
	case reflect.Map:
		c.member = max(c.member, mapEntrySize+sizeOf(t.Elem()))
		c.include(t.Elem(), seen)
	case reflect.Pointer, reflect.Array:
		c.include(t.Elem(), seen)
	case reflect.Interface:
		c.include(reflect.TypeFor[[]any](), seen)
		c.include(reflect.TypeFor[map[string]any](), seen)
	case reflect.Struct:
		for field := range t.Fields() {
			if field.IsExported() || field.Anonymous {
				c.include(field.Type, seen)
			}
		}
	default:
		// The other kinds have a fixed size, or are strings.
	}
}

// sizeOf returns the size of a value in bytes, including what it points to if it is a pointer.
func sizeOf(t reflect.Type) int64 {
	if t.Kind() == reflect.Pointer {
		return int64(t.Size() + t.Elem().Size())
	}
	return int64(t.Size())
}
