package client

import (
	"errors"
	"fmt"
	"reflect"
	"strings"

	"pier/internal/cafile"
	"pier/internal/textfile"
)

// CleanRequest treats the secrets, certificates and keys in the request that in points at as a command treats their
// files, so that a pasted space or a byte order mark doesn't become part of them. It fails if a secret has invisible
// characters, or nothing but white space. The error names the field, and never quotes its value.
func CleanRequest(in any) error {
	request := reflect.Indirect(reflect.ValueOf(in).Elem())
	if request.Kind() != reflect.Struct {
		return nil
	}

	for _, field := range FieldsOf(request.Type()) {
		if err := cleanField(field, request.FieldByIndex(field.Go.Index)); err != nil {
			return fmt.Errorf("%s: %w", field.Name, err)
		}
	}

	return nil
}

func cleanField(field Field, value reflect.Value) error {
	if !field.Secret && !field.Keys {
		return CleanRequest(value.Addr().Interface())
	}

	text := reflect.Indirect(value)
	if !text.IsValid() || text.IsZero() {
		return nil
	}

	if field.Keys {
		text.SetString(cafile.Standardize(strings.TrimPrefix(text.String(), "\ufeff")))
		return nil
	}

	secret, err := textfile.CleanSecret(text.String())
	if err != nil {
		return err
	}

	// An empty secret has a meaning of its own, such as keeping the stored one.
	if secret == "" {
		return errors.New("the secret has nothing but white space")
	}

	text.SetString(secret)
	return nil
}
