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
	mu         sync.Mutex
	mismatches []error
}

// document is the part of the OpenAPI document that describes responses. It is safe for concurrent use.
type document struct {
	Paths      map[string]map[string]struct{ Responses map[string]response }
	Components struct {
		Responses map[string]response
		Schemas   map[string]json.RawMessage
	}

	// compiled maps the JSON text of a schema to its *jsonschema.Resolved.
	compiled sync.Map
}

// sharedDocument lets all tests use the same compiled schemas.
var sharedDocument = sync.OnceValues(func() (*document, error) {
	parsed := new(document)
	return parsed, json.Unmarshal([]byte(admin.OpenAPI), parsed)
})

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

	if err := validate(method, path, status, body); err != nil {
		mismatch := fmt.Errorf("the %d response to %s %s doesn't match openapi.json: %w", status, method, path, err)
		v.mismatches = append(v.mismatches, mismatch)
	}
}

func validate(method, path string, status int, body []byte) error {
	openAPI, err := sharedDocument()
	if err != nil {
		return err
	}

	schema, err := openAPI.schemaFor(method, path, status)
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
func (d *document) schemaFor(method, path string, status int) (*jsonschema.Resolved, error) {
	documented := d.Components.Responses["Refusal"]
	if status < http.StatusBadRequest {
		documented = d.Paths[path][strings.ToLower(method)].Responses[strconv.Itoa(status)]
	}

	text := string(documented.Content["application/json"].Schema)
	if text == "" {
		return nil, errors.New("the document describes no JSON response with this status")
	}

	if schema, ok := d.compiled.Load(text); ok {
		return schema.(*jsonschema.Resolved), nil
	}

	schema, err := d.compile(text)
	if err != nil {
		return nil, err
	}

	d.compiled.Store(text, schema)
	return schema, nil
}

// compile resolves a schema together with the schemas that it refers to. Unlike the OpenAPI document, the result
// rejects unknown fields, so that an undocumented field fails the test.
func (d *document) compile(text string) (*jsonschema.Resolved, error) {
	var root jsonschema.Schema
	defs := map[string]*jsonschema.Schema{}
	if err := d.parseSchema(text, &root, defs); err != nil {
		return nil, err
	}

	root.Defs = defs
	return root.Resolve(nil)
}

const schemaPrefix = "#/components/schemas/"

var schemaReference = regexp.MustCompile(schemaPrefix + `(\w+)`)

// parseSchema decodes text into schema, and adds the schemas that it refers to, directly or indirectly, to defs.
func (d *document) parseSchema(text string, schema *jsonschema.Schema, defs map[string]*jsonschema.Schema) error {
	if err := json.Unmarshal([]byte(strings.ReplaceAll(text, schemaPrefix, "#/$defs/")), schema); err != nil {
		return err
	}

	for _, match := range schemaReference.FindAllStringSubmatch(text, -1) {
		name := match[1]
		if defs[name] != nil {
			continue
		}

		defs[name] = &jsonschema.Schema{}
		if err := d.parseSchema(string(d.Components.Schemas[name]), defs[name], defs); err != nil {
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
