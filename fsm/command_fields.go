package fsm

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"sync"

	"github.com/vmihailenco/msgpack/v5"
)

// A released command, result or record can gain optional fields. The tag of such a field names the command level that
// introduced it:
//
//	Comment string `level:"4"`
//
// While its optional fields are empty, a struct is encoded exactly as it was without them. A command that sets one, at
// any depth, has at least that field's level. DESIGN.md gives the reasons, and docs/contributing/features.md
// lists the steps.

// layout lists the encoded fields of a struct: first the required ones, and then the optional ones, sorted by level.
type layout []encodedField

type encodedField struct {
	index []int // for reflect.Value.FieldByIndex
	level int   // 0 for a required field
}

// layouts caches the results of register by type. It is global because msgpack's own table of encoders is.
var layouts sync.Map

// register tells msgpack how to encode the structs with optional fields within a type, which must not be recursive. It
// must be called before msgpack first sees the type, and is safe for concurrent use. register returns the layout of a
// struct, or of the struct that a pointer, slice or array holds. For other types, it returns nil.
func register(t reflect.Type) layout {
	if known, ok := layouts.Load(t); ok {
		return known.(layout)
	}

	var fields layout
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array:
		fields = register(t.Elem())
	case reflect.Struct:
		fields = registerStruct(t)
	}

	layouts.Store(t, fields)
	return fields
}

func registerStruct(t reflect.Type) layout {
	var fields layout
	for _, field := range reflect.VisibleFields(t) {
		// Like msgpack, replace an embedded struct with its fields.
		if field.Anonymous || !field.IsExported() || field.Tag.Get("msgpack") == "-" {
			continue
		}

		register(field.Type)
		level, _ := strconv.Atoi(field.Tag.Get("level")) // A required field has no tag.
		fields = append(fields, encodedField{index: field.Index, level: level})
	}

	// The optional fields of an embedded struct must follow the required fields of the outer struct.
	slices.SortStableFunc(fields, func(a, b encodedField) int { return a.level - b.level })

	if len(fields) > 0 && fields[len(fields)-1].level > 0 {
		msgpack.Register(reflect.Zero(t).Interface(), fields.encode, fields.decode)
	}
	return fields
}

// encode writes a struct as an array that ends with the last field that is required or set.
func (l layout) encode(encoder *msgpack.Encoder, v reflect.Value) error {
	count := len(l)
	for count > 0 && l[count-1].isUnset(v) {
		count--
	}

	if err := encoder.EncodeArrayLen(count); err != nil {
		return err
	}

	for _, field := range l[:count] {
		value := v.FieldByIndex(field.index)
		if field.isUnset(v) {
			value = reflect.Zero(value.Type()) // An empty slice must have the same bytes as a nil slice.
		}

		if err := encoder.EncodeValue(value); err != nil {
			return err
		}
	}
	return nil
}

// decode is the inverse of encode. It fails if the array lacks a required field, or has a field that is unknown.
func (l layout) decode(decoder *msgpack.Decoder, v reflect.Value) error {
	count, err := decoder.DecodeArrayLen()
	if err != nil {
		return err
	}

	isTooShort := count < 0 || (count < len(l) && l[count].level == 0)
	if isTooShort || count > len(l) {
		return fmt.Errorf("this version of pier knows no %s with %d fields", v.Type(), count)
	}

	// The caller may be reusing a value whose optional fields are set.
	for _, field := range l {
		v.FieldByIndex(field.index).SetZero()
	}

	for _, field := range l[:count] {
		if err := decoder.DecodeValue(v.FieldByIndex(field.index)); err != nil {
			return err
		}
	}
	return nil
}

// isUnset reports whether the field is optional, and is empty in the given struct.
func (f encodedField) isUnset(parent reflect.Value) bool {
	return f.level > 0 && isEmptyValue(parent.FieldByIndex(f.index))
}

// isEmptyValue is like reflect.Value.IsZero, but makes no difference between empty and nil slices.
func isEmptyValue(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Slice:
		return v.Len() == 0
	case reflect.Struct:
		for _, field := range v.Fields() {
			if !isEmptyValue(field) {
				return false
			}
		}
		return true
	}
	return v.IsZero()
}

// levelOfFields returns the highest level among the optional fields that are set anywhere in v, or 0 if none is set.
func levelOfFields(v reflect.Value) int {
	level := 0

	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		return levelOfFields(v.Elem())
	case reflect.Slice, reflect.Array:
		if register(v.Type()) == nil {
			return 0 // Don't visit each byte of a manifest.
		}
		for i := range v.Len() {
			level = max(level, levelOfFields(v.Index(i)))
		}
	case reflect.Struct:
		for _, field := range register(v.Type()) {
			if !field.isUnset(v) {
				level = max(level, field.level, levelOfFields(v.FieldByIndex(field.index)))
			}
		}
	}

	return level
}
