package client

import (
	"cmp"
	"reflect"
	"slices"
	"strings"
)

// Field describes a JSON field of a request or a response. It comes from the struct field's tags, and is the source of
// both the validation of requests and the OpenAPI document. These options of the tag `api` are defined:
//
//   - optional: a request may omit the field, although it has neither omitempty nor omitzero.
//   - nonempty: a request may omit the field, but must not send it empty or as zero. The option is for fields whose
//     absence widens a request, so that an unset variable in a script can't do so.
//   - output: only responses have the field. Requests may repeat it, so that a client can send back what it has read.
//   - size: a request may give the field as a number of bytes, or as a text such as "500GiB".
//   - secret: the field is a secret, which CleanRequest trims and checks.
//   - keys: the field holds certificates or public keys, which CleanRequest puts into their standard form.
type Field struct {
	// Name is the field's name in JSON.
	Name string
	// Alias is a second name that requests may use. It comes from the tag `alias`.
	Alias string

	// Owner is the struct that declares the field, and Go is the declaration. Go.Index starts at the outermost struct.
	Owner reflect.Type
	Go    reflect.StructField

	// Omitted is true if the field's zero value is left out when it is encoded.
	Omitted bool
	// Quoted is true for a number or a boolean that is encoded as a string, as in a query.
	Quoted bool

	// Required, NonEmpty, Output, Size, Secret and Keys reflect the options of the tag `api`.
	Required, NonEmpty, Output, Size, Secret, Keys bool
}

// FieldsOf returns the JSON fields of a struct type in the order of their declaration, including those of embedded
// structs.
func FieldsOf(t reflect.Type) []Field {
	var fields []Field
	for declared := range t.Fields() {
		name, jsonOptions, _ := strings.Cut(declared.Tag.Get("json"), ",")

		if declared.Anonymous && name == "" {
			for _, inner := range FieldsOf(declared.Type) {
				inner.Go.Index = slices.Concat(declared.Index, inner.Go.Index)
				fields = append(fields, inner)
			}
			continue
		}
		if !declared.IsExported() || name == "-" {
			continue
		}

		options := strings.Split(declared.Tag.Get("api"), ",")
		isOmitted := strings.Contains(jsonOptions, "omit")

		fields = append(fields, Field{
			Name:     cmp.Or(name, declared.Name),
			Alias:    declared.Tag.Get("alias"),
			Owner:    t,
			Go:       declared,
			Omitted:  isOmitted,
			Quoted:   strings.Contains(jsonOptions, "string"),
			Required: !isOmitted && !slices.Contains(options, "optional"),
			NonEmpty: slices.Contains(options, "nonempty"),
			Output:   slices.Contains(options, "output"),
			Size:     slices.Contains(options, "size"),
			Secret:   slices.Contains(options, "secret"),
			Keys:     slices.Contains(options, "keys"),
		})
	}

	return fields
}
