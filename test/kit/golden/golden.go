package golden

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"testing"
)

// JSON checks that no value in the golden file NAME.json is lost when the file is decoded into a T and encoded again.
// The test fails if a field was renamed, removed or given a different type. T may have additional fields, because older
// versions of Pier ignore them.
func JSON[T any](t *testing.T, name string) {
	t.Helper()

	var example T
	fill(reflect.ValueOf(&example).Elem(), "text")
	encoded, err := json.Marshal(example)
	if err != nil {
		t.Fatal(err)
	}

	released := readOrCreate(t, name+".json", append(encoded, '\n'))
	if err := checkRoundTrip[T](released); err != nil {
		t.Errorf("%T is incompatible with %s.json; keep the released names and types: %v", example, name, err)
	}
}

// Bytes checks that got equals the golden file with the given name. Use it for formats that allow no additions.
func Bytes(t *testing.T, name string, got []byte) {
	t.Helper()

	want := readOrCreate(t, name, got)
	if !bytes.Equal(got, want) {
		t.Errorf("the released format of %s has changed:\n got %q\nwant %q", name, got, want)
	}
}

// Names checks that stored constants still have the values in the golden file NAME.txt, which has one value per line.
func Names[T ~string](t *testing.T, name string, constants ...T) {
	t.Helper()

	var lines []byte
	for _, constant := range constants {
		lines = fmt.Appendln(lines, constant)
	}
	Bytes(t, name+".txt", lines)
}

func readOrCreate(t *testing.T, name string, initial []byte) []byte {
	t.Helper()

	path := filepath.Join("testdata", "formats", name)
	content, err := os.ReadFile(path)
	if err == nil {
		return content
	}
	if !errors.Is(err, fs.ErrNotExist) {
		t.Fatal(err)
	}

	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, initial, 0o644); err != nil {
		t.Fatal(err)
	}
	t.Errorf("created the missing golden file %s; review and commit it", path)
	return initial
}

// checkRoundTrip returns an error if decoding released into a T and encoding it again loses or changes a value.
func checkRoundTrip[T any](released []byte) error {
	var decoded T
	if err := json.Unmarshal(released, &decoded); err != nil {
		return err
	}
	encoded, err := json.Marshal(decoded)
	if err != nil {
		return err
	}

	var want, got any
	if err := json.Unmarshal(released, &want); err != nil {
		return err
	}
	if err := json.Unmarshal(encoded, &got); err != nil {
		return err
	}
	return checkContains("$", got, want)
}

// checkContains compares two decoded JSON values, and allows the objects in got to have additional members.
func checkContains(path string, got, want any) error {
	var differences []error

	switch want := want.(type) {
	case map[string]any:
		object, isObject := got.(map[string]any)
		if !isObject {
			return fmt.Errorf("%s is %v, want an object", path, got)
		}
		for name, member := range want {
			differences = append(differences, checkContains(path+"."+name, object[name], member))
		}
	case []any:
		array, _ := got.([]any)
		if len(array) != len(want) {
			return fmt.Errorf("%s is %v, want %v", path, got, want)
		}
		for i, element := range want {
			differences = append(differences, checkContains(path+"[]", array[i], element))
		}
	default:
		if got != want {
			return fmt.Errorf("%s is %v, want %v", path, got, want)
		}
	}

	return errors.Join(differences...)
}
