package jsonlimit

import (
	"encoding/json"
	"errors"
	"reflect"
	"sync"
)

// ErrTooDense means that decoding a JSON text could take too much memory.
var ErrTooDense = errors.New("the JSON has too many elements")

const (
	// mapEntrySize is roughly the memory in bytes that an entry of a map needs in addition to its value.
	mapEntrySize = 48
	// maxDepth is how deeply encoding/json lets arrays and objects nest.
	maxDepth = 10_000
)

// Check returns ErrTooDense if the slices and maps that result from decoding data into target could take more than
// budget bytes. It assumes that each element goes into target's most expensive slice or map. Strings aren't counted,
// because they take no more memory than their JSON. Check is safe for concurrent use, and doesn't change target.
func Check(data []byte, target any, budget int64) error {
	cost := costOf(reflect.TypeOf(target))
	if int64(len(data))*max(cost.element, cost.member) <= budget {
		return nil
	}

	elements, members := Count(data)
	if int64(elements)*cost.element+int64(members)*cost.member > budget {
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

// Count returns the total number of array elements and of object members in a JSON text. An empty array or object
// counts as having one. The result is meaningless for JSON that encoding/json rejects as malformed.
func Count(data []byte) (elements, members int) {
	var open []byte // the stack of brackets and braces that enclose the current position
	inString := false

	for i := 0; i < len(data) && len(open) <= maxDepth; i++ {
		switch c := data[i]; {
		case c == '"':
			inString = !inString
		case inString && c == '\\':
			i++ // Skip the escaped character, which may be a quote.
		case inString:
			// Brackets and commas have no meaning inside a string.
		case c == '{':
			open = append(open, c)
			members++
		case c == '[':
			open = append(open, c)
			elements++
		case len(open) == 0:
			// Outside all arrays and objects, there is nothing to close or count.
		case c == '}' || c == ']':
			open = open[:len(open)-1]
		case c == ',' && open[len(open)-1] == '[':
			elements++
		case c == ',':
			members++
		}
	}
	return elements, members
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
