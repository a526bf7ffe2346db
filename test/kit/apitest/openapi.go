package apitest

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync"

	"github.com/google/jsonschema-go/jsonschema"

	"pier/api/admin"
	"pier/api/client"
)

// maxValidated is the size of the largest answer that is validated. Tests with larger answers measure memory.
const maxValidated = 256 << 10

// validator checks the JSON answers of the admin API against its OpenAPI document. It is safe for concurrent use.
type validator struct {
	mu       sync.Mutex
	document struct { // read at the first answer
		Paths      map[string]map[string]struct{ Responses map[string]response }
		Components struct {
			Responses map[string]response
			Schemas   map[string]json.RawMessage
		}
	}
	compiled   map[string]*jsonschema.Resolved // by the schema's text
	mismatches []error
}

type response struct {
	Content map[string]struct{ Schema json.RawMessage }
}

// watch returns the writer for the answer to r. If r is an admin call, the writer validates the answer.
func (v *validator) watch(w http.ResponseWriter, r *http.Request) http.ResponseWriter {
	path, ok := strings.CutPrefix(r.URL.Path, client.Prefix)
	if !ok {
		return w
	}
	return &validatingWriter{ResponseWriter: w, validator: v, method: r.Method, path: path, status: http.StatusOK}
}

// err returns an error for each invalid answer so far.
func (v *validator) err() error {
	v.mu.Lock()
	defer v.mu.Unlock()
	return errors.Join(v.mismatches...)
}

func (v *validator) record(method, path string, status int, body []byte) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if err := v.validate(method, path, status, body); err != nil {
		v.mismatches = append(v.mismatches, fmt.Errorf("the answer %d to %s %s doesn't match openapi.json: %w",
			status, method, path, err))
	}
}

func (v *validator) validate(method, path string, status int, body []byte) error {
	if v.compiled == nil {
		v.compiled = map[string]*jsonschema.Resolved{}
		if err := json.Unmarshal([]byte(admin.OpenAPI), &v.document); err != nil {
			return err
		}
	}
	want := v.document.Components.Responses["Refusal"]
	if status < http.StatusBadRequest {
		want = v.document.Paths[path][strings.ToLower(method)].Responses[strconv.Itoa(status)]
	}
	text := string(want.Content["application/json"].Schema)
	if text == "" {
		return errors.New("it has no such answer")
	}
	if v.compiled[text] == nil {
		schema, err := v.compile(text)
		if err != nil {
			return err
		}
		v.compiled[text] = schema
	}
	var value any
	if err := json.Unmarshal(body, &value); err != nil {
		return err
	}
	return v.compiled[text].Validate(value)
}

// compile prepares a schema with the schemas that it refers to. Unlike the document, the result refuses unknown fields,
// so that a field without a description fails a test.
func (v *validator) compile(text string) (*jsonschema.Resolved, error) {
	const prefix = "#/components/schemas/"
	reference, defs := regexp.MustCompile(prefix+`(\w+)`), map[string]*jsonschema.Schema{}
	var parse func(text string, to *jsonschema.Schema) error
	parse = func(text string, to *jsonschema.Schema) error {
		err := json.Unmarshal([]byte(strings.ReplaceAll(text, prefix, "#/$defs/")), to)
		for _, m := range reference.FindAllStringSubmatch(text, -1) {
			if name := m[1]; defs[name] == nil {
				defs[name] = &jsonschema.Schema{}
				err = errors.Join(err, parse(string(v.document.Components.Schemas[name]), defs[name]))
				defs[name].AdditionalProperties = &jsonschema.Schema{Not: &jsonschema.Schema{}}
			}
		}
		return err
	}
	var root jsonschema.Schema
	if err := parse(text, &root); err != nil {
		return nil, err
	}
	root.Defs = defs
	return root.Resolve(nil)
}

// validatingWriter validates a JSON answer before it sends the last bytes.
type validatingWriter struct {
	http.ResponseWriter
	validator    *validator
	method, path string
	status       int
	body         []byte
}

func (w *validatingWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *validatingWriter) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

func (w *validatingWriter) Write(p []byte) (int, error) {
	size, err := strconv.Atoi(w.Header().Get("Content-Length"))
	if err == nil && size <= maxValidated && w.Header().Get("Content-Type") == "application/json" {
		if w.body = append(w.body, p...); len(w.body) == size {
			w.validator.record(w.method, w.path, w.status, w.body)
		}
	}
	return w.ResponseWriter.Write(p)
}
