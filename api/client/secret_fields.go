package client

import (
	"errors"
	"fmt"
	"reflect"

	"pier/internal/textfile"
)

// CleanSecrets reads the secret fields of the request that in points at as if each had come from a file, so that a
// pasted space or a file's line break doesn't become part of a secret. It fails if a secret has control characters,
// or has nothing but white space. The error names the field, and never quotes its value.
func CleanSecrets(in any) error {
	request := reflect.Indirect(reflect.ValueOf(in).Elem())
	if request.Kind() != reflect.Struct {
		return nil
	}

	for _, field := range FieldsOf(request.Type()) {
		value := request.FieldByIndex(field.Go.Index)

		var err error
		if field.Secret {
			err = cleanSecret(reflect.Indirect(value))
		} else {
			err = CleanSecrets(value.Addr().Interface())
		}
		if err != nil {
			return fmt.Errorf("%s: %w", field.Name, err)
		}
	}

	return nil
}

// cleanSecret cleans a string, which is the zero Value if the request omits it.
func cleanSecret(value reflect.Value) error {
	if !value.IsValid() || value.IsZero() {
		return nil
	}

	secret, err := textfile.CleanSecret(value.String())
	if err != nil {
		return err
	}

	// An empty secret has a meaning of its own, such as keeping the stored one.
	if secret == "" {
		return errors.New("the secret has nothing but white space")
	}

	value.SetString(secret)
	return nil
}
