package jsonlimit

import (
	"encoding/json"
	"errors"
	"reflect"
	"sync"
)

// ErrTooDense means that decoding a JSON text could take too much memory.
var ErrTooDense = errors.New("the JSON has too many elements, or its keys are too long")

// MaxPath limits [Shape.Path], in bytes. To report a mistake, encoding/json builds the path to it, which takes up to
// twenty times as much memory as those keys.
const MaxPath = 64 << 10

const (
	// mapEntrySize is roughly the memory in bytes that an entry of a map needs in addition to its value.
	mapEntrySize = 48
	// maxDepth is how deeply encoding/json lets arrays and objects nest.
	maxDepth = 10_000
)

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

// scope is an array or an object that encloses the position that Measure has reached.
type scope struct {
	isArray bool
	// outerPath is the length of the keys that lead to this array or object.
	outerPath int
}

// Measure returns the shape of a JSON text. If the text is malformed, the result covers at least the part before the
// first mistake, which is all that encoding/json reads.
func Measure(data []byte) Shape {
	var shape Shape
	var open []scope
	path, expectsKey := 0, false

	// beginEntry counts the next element or member of the innermost scope.
	beginEntry := func() {
		innermost := open[len(open)-1]
		path, expectsKey = innermost.outerPath, !innermost.isArray
		if innermost.isArray {
			shape.Elements++
		} else {
			shape.Members++
		}
	}

	for i := 0; i < len(data) && len(open) <= maxDepth; i++ {
		switch c := data[i]; {
		case c == '"':
			length := stringLength(data[i+1:])
			i += length + 1
			if expectsKey {
				path, expectsKey = path+length, false
				shape.Path = max(shape.Path, path)
			}
		case c == '{' || c == '[':
			open = append(open, scope{isArray: c == '[', outerPath: path})
			beginEntry()
		case len(open) == 0:
			// Outside all arrays and objects, there is nothing to close or count.
		case c == '}' || c == ']':
			open = open[:len(open)-1]
		case c == ',':
			beginEntry()
		}
	}
	return shape
}

// stringLength returns the number of bytes before the quote that ends a JSON string, or len(text) if there is none.
func stringLength(text []byte) int {
	for i := 0; i < len(text); i++ {
		switch text[i] {
		case '"':
			return i
		case '\\':
			i++ // Skip the escaped character, which may be a quote.
		}
	}
	return len(text)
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
