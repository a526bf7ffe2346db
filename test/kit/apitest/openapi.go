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

// maxValidated is the size in bytes of the largest response that is validated. The tests with larger responses measure
// memory use, which validation would distort.
const maxValidated = 256 << 10

// validator checks the JSON responses of the admin API against its OpenAPI document. It is safe for concurrent use.
type validator struct {
	mu sync.Mutex
	// document is parsed when the first response is validated.
	document struct {
		Paths      map[string]map[string]struct{ Responses map[string]response }
		Components struct {
			Responses map[string]response
			Schemas   map[string]json.RawMessage
		}
	}
	// compiled caches the compiled schemas, keyed by their JSON text.
	compiled   map[string]*jsonschema.Resolved
	mismatches []error
}

type response struct {
	Content map[string]struct{ Schema json.RawMessage }
}

// watch wraps w so that the response is validated. It returns w unchanged if r isn't a request to the admin API.
func (v *validator) watch(w http.ResponseWriter, r *http.Request) http.ResponseWriter {
	path, ok := strings.CutPrefix(r.URL.Path, client.Prefix)
	if !ok {
		return w
	}

	return &validatingWriter{ResponseWriter: w, validator: v, method: r.Method, path: path, status: http.StatusOK}
}

// err joins the errors of all invalid responses so far.
func (v *validator) err() error {
	v.mu.Lock()
	defer v.mu.Unlock()

	return errors.Join(v.mismatches...)
}

// record validates a response, and remembers a mismatch so that the test can fail at its end.
func (v *validator) record(method, path string, status int, body []byte) {
	v.mu.Lock()
	defer v.mu.Unlock()

	if err := v.validate(method, path, status, body); err != nil {
		mismatch := fmt.Errorf("the %d response to %s %s doesn't match openapi.json: %w", status, method, path, err)
		v.mismatches = append(v.mismatches, mismatch)
	}
}

func (v *validator) validate(method, path string, status int, body []byte) error {
	schema, err := v.schemaFor(method, path, status)
	if err != nil {
		return err
	}

	var value any
	if err := json.Unmarshal(body, &value); err != nil {
		return err
	}
	return schema.Validate(value)
}

// schemaFor returns the schema that the OpenAPI document gives for a response. All error responses share one schema.
func (v *validator) schemaFor(method, path string, status int) (*jsonschema.Resolved, error) {
	if v.compiled == nil {
		v.compiled = map[string]*jsonschema.Resolved{}
		if err := json.Unmarshal([]byte(admin.OpenAPI), &v.document); err != nil {
			return nil, err
		}
	}

	documented := v.document.Components.Responses["Refusal"]
	if status < http.StatusBadRequest {
		documented = v.document.Paths[path][strings.ToLower(method)].Responses[strconv.Itoa(status)]
	}

	text := string(documented.Content["application/json"].Schema)
	if text == "" {
		return nil, errors.New("the document describes no JSON response with this status")
	}

	if v.compiled[text] == nil {
		schema, err := v.compile(text)
		if err != nil {
			return nil, err
		}
		v.compiled[text] = schema
	}
	return v.compiled[text], nil
}

// compile resolves a schema together with the schemas that it refers to. Unlike the OpenAPI document, the result
// rejects unknown fields, so that an undocumented field fails the test.
func (v *validator) compile(text string) (*jsonschema.Resolved, error) {
	var root jsonschema.Schema
	defs := map[string]*jsonschema.Schema{}
	if err := v.parseSchema(text, &root, defs); err != nil {
		return nil, err
	}

	root.Defs = defs
	return root.Resolve(nil)
}

const schemaPrefix = "#/components/schemas/"

var schemaReference = regexp.MustCompile(schemaPrefix + `(\w+)`)

// parseSchema decodes text into schema, and adds the schemas that it refers to, directly or indirectly, to defs.
func (v *validator) parseSchema(text string, schema *jsonschema.Schema, defs map[string]*jsonschema.Schema) error {
	if err := json.Unmarshal([]byte(strings.ReplaceAll(text, schemaPrefix, "#/$defs/")), schema); err != nil {
		return err
	}

	for _, match := range schemaReference.FindAllStringSubmatch(text, -1) {
		name := match[1]
		if defs[name] != nil {
			continue
		}

		defs[name] = &jsonschema.Schema{}
		if err := v.parseSchema(string(v.document.Components.Schemas[name]), defs[name], defs); err != nil {
			return err
		}
		defs[name].AdditionalProperties = &jsonschema.Schema{Not: &jsonschema.Schema{}}
	}

	return nil
}

// validatingWriter validates a JSON response before sending its last bytes, so that the test can't end before the
// result is recorded.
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
	isJSON := w.Header().Get("Content-Type") == "application/json"
	size, err := strconv.Atoi(w.Header().Get("Content-Length"))
	if err != nil || size > maxValidated || !isJSON {
		return w.ResponseWriter.Write(p)
	}

	w.body = append(w.body, p...)
	if len(w.body) == size {
		w.validator.record(w.method, w.path, w.status, w.body)
	}
	return w.ResponseWriter.Write(p)
}
