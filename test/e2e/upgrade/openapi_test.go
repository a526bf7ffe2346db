//go:build e2e

package upgrade

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/google/jsonschema-go/jsonschema"
)

// A client that was generated from the OpenAPI description of a release since 1.0.0-rc.1 still fits the current
// description.
func TestReleasedAPIsStayCompatible(t *testing.T) {
	const file = "api/admin/openapi.json"

	current, err := os.ReadFile("../../../" + file)
	must(t, err)

	for _, r := range releases(t) {
		if err := compareAPIs(parseAPI(t, r.read(t, file)), parseAPI(t, string(current))); err != nil {
			t.Errorf("the current API is incompatible with release %s:\n%v", r, err)
		}
	}
}

const exampleAPI = `{
"paths": {"/tag": {"post": {
	"operationId": "SetTag",
	"parameters": [{"in": "query", "name": "limit", "required": false, "schema": {"type": "integer", "minimum": 0}}],
	"requestBody": {"content": {"application/json": {"schema": {"type": "object", "required": ["name"], "properties": {
		"name": {"type": "string"},
		"mode": {"enum": ["add", "move"]}
	}}}}},
	"responses": {"200": {"$ref": "#/components/responses/OK"}}
}}},
"components": {
	"responses": {"OK": {
		"headers": {"Checksum": {}},
		"content": {"application/json": {"schema": {"anyOf": [{"$ref": "#/components/schemas/Image"}, {"type": "null"}]}}}
	}},
	"schemas": {"Image": {"type": "object", "required": ["size"], "properties": {
		"size": {"type": "number", "format": "double"},
		"flags": {"type": "array", "items": {"additionalProperties": {"type": "boolean"}}},
		"base": {"$ref": "#/components/schemas/Image"}
	}}}
}}`

func TestAPIComparisonFindsBreakingChanges(t *testing.T) {
	for _, planted := range []struct{ from, to, want string }{
		{`Image"`, `Renamed"`, ""},
		{`"properties": {`, `"properties": {"new": {},`, ""},
		{`["name"]`, `[]`, ""},
		{`["size"]`, `["size", "flags"]`, ""},
		{`"move"`, `"move", "copy"`, ""},
		{`"string"`, `["null", "string"]`, ""},

		{`"post"`, `"put"`, "post /tag is gone"},
		{`SetTag`, `PutTag`, "another operation ID"},
		{`"limit"`, `"count"`, "limit is gone"},
		{`false`, `true`, "limit is now required"},
		{`"integer"`, `"string"`, "limit has another type"},
		{`"minimum": 0`, `"minimum": 1`, "limit has a higher minimum"},
		{`"requestBody": {`, `"requestBody": {"required": true,`, "request is now required"},
		{`"mode"`, `"kind"`, "mode is gone"},
		{`["name"]`, `["name", "mode"]`, "mode is now required"},
		{`, "move"`, ``, "mode has lost enum values"},
		{`"string"`, `"string", "enum": ["a"]`, "name has lost enum values"},
		{`"200"`, `"201"`, "response 200 is gone"},
		{`Checksum`, `Hash`, "Checksum is gone"},
		{`application/json`, `text/plain`, "application/json is gone"},
		{`"base"`, `"parent"`, "base is gone"},
		{`["size"]`, `[]`, "size is now optional"},
		{`"number"`, `["null", "number"]`, "size has another type"},
		{`double`, `float`, "size has another format"},
		{`"boolean"`, `"string"`, "flags[].* has another type"},
	} {
		current := strings.ReplaceAll(exampleAPI, planted.from, planted.to)
		err := compareAPIs(parseAPI(t, exampleAPI), parseAPI(t, current))
		wantProblem(t, planted.from+" becomes "+planted.to, err, planted.want)
	}
}

// apiDescription has the parts of an OpenAPI description that clients depend on.
type apiDescription struct {
	Paths      map[string]map[string]operation
	Components struct {
		Schemas   map[string]*jsonschema.Schema
		Responses map[string]message
	}
}

type operation struct {
	OperationID string
	Parameters  []struct {
		In, Name string
		Required bool
		Schema   *jsonschema.Schema
	}
	RequestBody message
	Responses   map[string]message
}

// message describes a request body or a response.
type message struct {
	Ref      string `json:"$ref"`
	Required bool
	Headers  map[string]any
	Content  map[string]struct{ Schema *jsonschema.Schema }
}

func parseAPI(t *testing.T, text string) apiDescription {
	t.Helper()

	var api apiDescription
	must(t, json.Unmarshal([]byte(text), &api))
	if len(api.Paths) == 0 {
		t.Fatal("the OpenAPI description has no paths, want at least one")
	}
	return api
}

// parameterSchema returns an object schema with a field for each parameter of the operation, so that parameters can be
// checked for compatibility in the same way as fields.
func (o operation) parameterSchema() *jsonschema.Schema {
	object := &jsonschema.Schema{Properties: map[string]*jsonschema.Schema{}}
	for _, parameter := range o.Parameters {
		name := parameter.In + "." + parameter.Name
		object.Properties[name] = parameter.Schema
		if parameter.Required {
			object.Required = append(object.Required, name)
		}
	}
	return object
}

func (a apiDescription) resolveResponse(response message) message {
	if response.Ref == "" {
		return response
	}
	return a.Components.Responses[path.Base(response.Ref)]
}

// resolveSchema follows references, and returns the schema with the JSON types that it allows. Pier uses anyOf only to
// allow null in place of an object.
func (a apiDescription) resolveSchema(schema *jsonschema.Schema) (*jsonschema.Schema, []string) {
	switch {
	case schema.Ref != "":
		return a.resolveSchema(a.Components.Schemas[path.Base(schema.Ref)])
	case len(schema.AnyOf) == 2 && schema.AnyOf[1].Type == "null":
		object, types := a.resolveSchema(schema.AnyOf[0])
		return object, append([]string{"null"}, types...)
	case schema.Type != "":
		return schema, []string{schema.Type}
	default:
		return schema, schema.Types
	}
}

// direction says whether a value is part of a request or of a response. A compatible API may allow more values in
// requests than before, but not in responses.
type direction int

const (
	toServer direction = iota
	toClient
)

// apiComparison collects the changes that would break a client of a released API.
type apiComparison struct {
	released, current apiDescription
	visited           map[schemaPair]bool // Schemas can contain themselves.
	problems          []error
}

type schemaPair struct {
	released, current *jsonschema.Schema
	sent              direction
}

// compareAPIs returns an error that lists the incompatible changes, or nil if there are none.
func compareAPIs(released, current apiDescription) error {
	c := &apiComparison{released: released, current: current, visited: map[schemaPair]bool{}}

	for route, operations := range released.Paths {
		for method, before := range operations {
			where := method + " " + route
			after, exists := current.Paths[route][method]
			if c.require(exists, where, "is gone") {
				c.compareOperations(where, before, after)
			}
		}
	}
	return errors.Join(c.problems...)
}

// require records a problem unless ok is true, and returns ok.
func (c *apiComparison) require(ok bool, where, problem string) bool {
	if !ok {
		c.problems = append(c.problems, fmt.Errorf("%s %s", where, problem))
	}
	return ok
}

func (c *apiComparison) compareOperations(where string, before, after operation) {
	c.require(before.OperationID == after.OperationID, where, "has another operation ID")
	c.compareSchemas(where+": parameters", toServer, before.parameterSchema(), after.parameterSchema())
	c.compareMessages(where+": request", toServer, before.RequestBody, after.RequestBody)

	for status, released := range before.Responses {
		response := where + ": response " + status
		current, exists := after.Responses[status]
		if c.require(exists, response, "is gone") {
			c.compareMessages(response, toClient, c.released.resolveResponse(released), c.current.resolveResponse(current))
		}
	}
}

func (c *apiComparison) compareMessages(where string, sent direction, before, after message) {
	c.require(before.Required || !after.Required, where, "is now required")

	for header := range before.Headers {
		c.require(after.Headers[header] != nil, where+" header "+header, "is gone")
	}

	for mediaType, released := range before.Content {
		current, exists := after.Content[mediaType]
		if c.require(exists, where+" as "+mediaType, "is gone") {
			c.compareSchemas(where, sent, released.Schema, current.Schema)
		}
	}
}

func (c *apiComparison) compareSchemas(where string, sent direction, before, after *jsonschema.Schema) {
	pair := schemaPair{before, after, sent}
	if before == nil || c.visited[pair] {
		return
	}
	c.visited[pair] = true

	if !c.require(after != nil, where, "is gone") {
		return
	}

	before, typesBefore := c.released.resolveSchema(before)
	after, typesAfter := c.current.resolveSchema(after)
	c.require(before.Format == after.Format, where, "has another format")
	c.require(allowsAll(after.Enum, before.Enum), where, "has lost enum values")

	switch sent {
	case toServer:
		c.require(allowsAll(typesAfter, typesBefore), where, "has another type")
		if after.Minimum != nil {
			c.require(before.Minimum != nil && *after.Minimum <= *before.Minimum, where, "has a higher minimum")
		}
		for _, field := range after.Required {
			c.require(slices.Contains(before.Required, field), where+"."+field, "is now required")
		}

	case toClient:
		c.require(allowsAll(typesBefore, typesAfter), where, "has another type")
		for _, field := range before.Required {
			c.require(slices.Contains(after.Required, field), where+"."+field, "is now optional")
		}
	}

	for field, schema := range before.Properties {
		c.compareSchemas(where+"."+field, sent, schema, after.Properties[field])
	}
	c.compareSchemas(where+"[]", sent, before.Items, after.Items)
	c.compareSchemas(where+".*", sent, before.AdditionalProperties, after.AdditionalProperties)
}

// allowsAll reports whether wide allows everything that narrow allows. An empty list allows anything.
func allowsAll[T comparable](wide, narrow []T) bool {
	if len(wide) == 0 {
		return true
	}

	isRefused := func(value T) bool { return !slices.Contains(wide, value) }
	return len(narrow) > 0 && !slices.ContainsFunc(narrow, isRefused)
}
