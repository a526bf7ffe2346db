package client

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"net/url"
	"reflect"
	"strings"
	"time"
	"unicode/utf8"

	"pier/internal/textfile"
	"pier/internal/units"
)

// emptyFieldReceiver is a request for which an empty field means something else than a missing one.
type emptyFieldReceiver interface {
	// receiveEmpty applies or refuses a field that the request has as 0, false, "" or []. All other fields have already
	// been decoded.
	receiveEmpty(name string) error
}

// DecodeRequest decodes a JSON object into the request that in points at. Unlike json.Unmarshal, it drops no input: it
// refuses unknown and repeated fields, and any text after the object. It also enforces the rules of each Field. The
// error names the faulty field.
//
// A text or a number that is null counts as empty, because that is how jq and Python write an unset variable. Any other
// field that is null counts as omitted, because that is how generated clients write an unset list or pointer.
func DecodeRequest(data []byte, in any) error {
	// Decoding would replace such bytes, and so change a password or a name.
	if !utf8.Valid(data) {
		return textfile.File{Name: "the body", Text: string(data)}.Check()
	}
	if !json.Valid(data) {
		return errors.New("the body must be one JSON object; send {} if the call has no fields")
	}

	if err := decodeStruct(data, reflect.ValueOf(in).Elem()); err != nil {
		return err
	}
	return CleanRequest(in)
}

// DecodeQuery converts a URL's query to a JSON object, so that the server can decode it like a request body. It fails
// if the query is malformed, or repeats a parameter.
func DecodeQuery(rawQuery string) ([]byte, error) {
	query, err := url.ParseQuery(rawQuery)
	if err != nil {
		return nil, fmt.Errorf("the query is malformed: %w", err)
	}

	fields := make(map[string]string, len(query))
	for name, values := range query {
		if len(values) > 1 {
			return nil, fmt.Errorf("the parameter %.40q is repeated; give it only once", name)
		}
		fields[name] = values[0]
	}

	return json.Marshal(fields)
}

func decodeStruct(data []byte, target reflect.Value) error {
	fields := FieldsOf(target.Type())
	members, err := readMembers(data, fields)
	if err != nil {
		return err
	}

	var empty []string
	for _, field := range fields {
		member, exists := members[field.Name]
		if !exists && field.Required {
			return fmt.Errorf("%s is required", field.Name)
		}

		isNull := string(member) == "null"
		if !exists || (isNull && !isTextOrNumber(field.Go.Type)) {
			continue
		}

		value := target.FieldByIndex(field.Go.Index)
		if !isNull {
			if err := decodeField(member, field, value); err != nil {
				return fmt.Errorf("%s: %w", field.Name, err)
			}
		}

		if isEmpty(value) && field.NonEmpty {
			return fmt.Errorf("%s can't be empty or zero; give it a value, or leave it out", field.Name)
		}
		if isEmpty(value) {
			empty = append(empty, field.Name)
		}
	}

	return reportEmpty(target, empty)
}

func reportEmpty(target reflect.Value, names []string) error {
	receiver, ok := target.Addr().Interface().(emptyFieldReceiver)
	if !ok {
		return nil
	}

	for _, name := range names {
		if err := receiver.receiveEmpty(name); err != nil {
			return err
		}
	}
	return nil
}

func isTextOrNumber(t reflect.Type) bool {
	return t.Kind() == reflect.String || reflect.Zero(t).CanInt()
}

// readMembers returns the members of a valid JSON text by the names of their fields, and refuses a repeated field. As
// in encoding/json, null has no members.
func readMembers(data []byte, fields []Field) (map[string]jsontext.Value, error) {
	decoder := jsontext.NewDecoder(bytes.NewBuffer(data), json.DefaultOptionsV1())
	if first, _ := decoder.ReadToken(); first.Kind() != jsontext.KindBeginObject && first.Kind() != jsontext.KindNull {
		return nil, errors.New("want an object")
	}

	members := make(map[string]jsontext.Value)
	for decoder.PeekKind() == jsontext.KindString {
		key, _ := decoder.ReadToken()
		name, err := fieldName(key.String(), fields)
		if err != nil {
			return nil, err
		}
		if _, exists := members[name]; exists {
			return nil, repeatedError(name)
		}

		member, _ := decoder.ReadValue()
		members[name] = member.Clone()
	}
	return members, nil
}

func repeatedError(name string) error {
	return fmt.Errorf("%.40q is repeated; give it only once", name)
}

// fieldName returns the name of the field that a request means. As in encoding/json, case doesn't matter.
func fieldName(name string, fields []Field) (string, error) {
	for _, field := range fields {
		if strings.EqualFold(name, field.Name) || (name == field.Alias && name != "") {
			return field.Name, nil
		}
	}
	return "", unknownFieldError(name, fields)
}

func unknownFieldError(name string, fields []Field) error {
	var known []string
	for _, field := range fields {
		if !field.Output {
			known = append(known, field.Name)
		}
	}

	if len(known) == 0 {
		return fmt.Errorf("unknown field %.40q; this call has no fields", name)
	}
	return fmt.Errorf("unknown field %.40q; the fields are %s", name, strings.Join(known, ", "))
}

func isEmpty(value reflect.Value) bool {
	return value.IsZero() || (value.Kind() == reflect.Slice && value.Len() == 0)
}

func decodeField(data []byte, field Field, target reflect.Value) error {
	var text string
	isText := json.Unmarshal(data, &text) == nil

	switch {
	case field.Size:
		if !isText {
			text = string(data) + "B" // A JSON number is an exact number of bytes, however small it is.
		}
		return decodeSize(text, target)

	case target.Type() == reflect.TypeFor[time.Time]():
		return decodeTime(text, target)

	case field.Quoted && isText:
		return decodeValue([]byte(text), target)

	default:
		return decodeValue(data, target)
	}
}

// decodeSize stores a size in a field that is a text, or a number of bytes.
func decodeSize(text string, target reflect.Value) error {
	if target.Kind() == reflect.String {
		target.SetString(text)
		return nil
	}

	size, err := units.ParseSizeLimit(text)
	target.SetInt(size)
	return err
}

// decodeTime stores a time, which may be given as a date, or as a duration that counts back from now.
func decodeTime(text string, target reflect.Value) error {
	// Clients in Go send the zero time for "none", which ParseSince would refuse.
	t, err := units.ParseTime(text)
	if err != nil {
		t, err = units.ParseSince(text, time.Now())
	}

	target.Set(reflect.ValueOf(t))
	return err
}

func decodeValue(data []byte, target reflect.Value) error {
	t := target.Type()

	switch {
	case t.Kind() == reflect.Struct:
		return decodeStruct(data, target)

	case t.Kind() == reflect.Pointer:
		target.Set(reflect.New(t.Elem()))
		return decodeValue(data, target.Elem())

	case t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Struct:
		return decodeList(data, target)
	}

	err := jsonv2.Unmarshal(data, target.Addr().Interface(), jsontext.AllowInvalidUTF8(true))
	if mistake, ok := errors.AsType[*jsontext.SyntacticError](err); ok && errors.Is(err, jsontext.ErrDuplicateName) {
		return repeatedError(mistake.JSONPointer.LastToken())
	}
	if err != nil {
		return errors.New("want " + describeType(t))
	}
	return nil
}

func decodeList(data []byte, target reflect.Value) error {
	var elements []json.RawMessage
	if err := json.Unmarshal(data, &elements); err != nil {
		return errors.New("want a list of objects")
	}

	target.Set(reflect.MakeSlice(target.Type(), len(elements), len(elements)))
	for i, element := range elements {
		if err := decodeStruct(element, target.Index(i)); err != nil {
			return fmt.Errorf("entry %d: %w", i+1, err)
		}
	}
	return nil
}

// describeType names the JSON values that a field of a request can have.
func describeType(t reflect.Type) string {
	switch t.Kind() {
	case reflect.Bool:
		return "true or false"
	case reflect.String:
		return "a string"
	case reflect.Slice:
		return "a list of strings"
	case reflect.Map:
		return "an object whose values are strings"
	default:
		return "a whole number"
	}
}
