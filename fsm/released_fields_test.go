package fsm

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"testing"
)

// firstOptionalLevel is the level from which structs can have optional fields.
const firstOptionalLevel = 4

// storedExamples returns a value of each command, result and released record.
func storedExamples() []any {
	examples := slices.Concat([]any(resultTypes[1:]), level3Records(), []any{restrictions{}, untaggedRecord{}})
	for _, cmd := range exampleCommands() {
		examples = append(examples, cmd)
	}
	return slices.AppendSeq(examples, maps.Values(level2Records()))
}

// isEnvelope reports whether a type surrounds a command in a log entry. Those types are encoded by hand.
func isEnvelope(t reflect.Type) bool {
	switch reflect.Zero(t).Interface().(type) {
	case Audited, Guarded, Restricted, CommandID, guard, restrictions:
		return true
	}
	return false
}

// visitFields calls visit for each field of each struct within a type.
func visitFields(t reflect.Type, visit func(parent reflect.Type, field reflect.StructField)) {
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array:
		visitFields(t.Elem(), visit)
	case reflect.Struct:
		for field := range t.Fields() {
			visit(t, field)
			if isEncoded(field) {
				visitFields(field.Type, visit)
			}
		}
	}
}

func isEncoded(field reflect.StructField) bool {
	return field.IsExported() && field.Tag.Get("msgpack") != "-"
}

// checkField returns an error if nodes of two versions, or two nodes of one version, could disagree about a field.
func checkField(parent reflect.Type, field reflect.StructField) error {
	tag, isOptional := field.Tag.Lookup("level")
	level, _ := strconv.Atoi(tag)

	switch {
	case isEncoded(field) && field.Type.Kind() == reflect.Map:
		return errors.New("got a map, whose order is random; want a sorted slice")
	case !isOptional:
		return nil
	case level < firstOptionalLevel || level > Level:
		return fmt.Errorf("got the level %q, want %d", tag, Level)
	case field.Anonymous || !isEncoded(field):
		return errors.New("got a level on a field that is embedded or isn't encoded, want an ordinary exported field")
	case isEnvelope(parent):
		return errors.New("got an optional field around a command, want it in the command")
	}
	return nil
}

func TestStoredFieldsAreValid(t *testing.T) {
	for _, example := range storedExamples() {
		visitFields(reflect.TypeOf(example), func(parent reflect.Type, field reflect.StructField) {
			if err := checkField(parent, field); err != nil {
				t.Errorf("the field %s.%s is invalid: %v", parent, field.Name, err)
			}
		})
	}
}

func TestInvalidFieldsAreFound(t *testing.T) {
	type invalid struct {
		OldRule   `level:"4"`
		Released  int            `level:"3"`
		Future    int            `level:"99"`
		Malformed int            `level:"four"`
		Skipped   int            `level:"4" msgpack:"-"`
		Unordered map[string]int `level:"4"`
	}

	parent := reflect.TypeFor[invalid]()
	for field := range parent.Fields() {
		if checkField(parent, field) == nil {
			t.Errorf("checking the field %s: got no error, want one", field.Name)
		}
	}
}

func TestLayoutDescriptionIgnoresOnlyOptionalFields(t *testing.T) {
	released := layoutOf(reflect.TypeFor[OldRule]())

	if got := layoutOf(reflect.TypeFor[NewRule]()); got != released {
		t.Errorf("layout with optional fields = %s, want %s", got, released)
	}
	if got := layoutOf(reflect.TypeFor[struct{ Name, Untagged string }]()); got == released {
		t.Errorf("layout with an untagged field = %s, want a different one", got)
	}
}

// The optional fields of each released command level must match a golden file, so that none is changed or added after
// the release.
func TestReleasedOptionalFields(t *testing.T) {
	for level := firstOptionalLevel; level <= releasedLevel; level++ {
		pinned := map[string]any{}
		pin := func(parent reflect.Type, _ reflect.StructField) {
			for position, encoded := range register(parent) {
				if encoded.level == level {
					field := parent.FieldByIndex(encoded.index)
					pinned[fmt.Sprint(parent, position)] = field.Name + " " + layoutOf(field.Type)
				}
			}
		}

		for _, example := range storedExamples() {
			visitFields(reflect.TypeOf(example), pin)
		}
		pinValues(t, fmt.Sprintf("fields-level-%d", level), pinned)
	}
}
