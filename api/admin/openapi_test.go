package admin

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"pier/api/apierr"
	"pier/api/client"
	"pier/test/kit/golden"
)

var update = flag.Bool("update", false, "write openapi.json and docs/reference/api.md")

func newGenerator(t *testing.T) *generator {
	g := &generator{
		T:          t,
		comments:   map[string]string{},
		names:      map[string]string{},
		errorCodes: map[string]string{},
		schemas:    object{},
	}
	g.readSource()
	return g
}

func TestErrorCodesAreStable(t *testing.T) {
	codes := golden.Inventory{}
	codes.Add("error codes", slices.Collect(maps.Keys(newGenerator(t).errorCodes))...)

	golden.Grows(t, "error-codes", codes, *update)
}

func TestOpenAPIIsUpToDate(t *testing.T) {
	g := newGenerator(t)

	want, err := json.MarshalIndent(g.document(), "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	want = append(want, '\n')

	page, err := reference(want)
	if err != nil {
		t.Fatal(err)
	}

	for name, text := range map[string]string{"openapi.json": string(want), "../../docs/reference/api.md": page} {
		if *update {
			if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		} else if got, _ := os.ReadFile(name); string(got) != text { // a missing file is out of date too
			t.Errorf("%s is out of date; run `go test ./api/admin -run OpenAPI -update`", name)
		}
	}
}

// object is a JSON object. Its keys are encoded in sorted order, so the document is always the same.
type object = map[string]any

// rightTexts describes the permission that a call requires.
var rightTexts = map[client.Right]string{
	client.Admin:           "Needs the `admin` permission on `**`.",
	client.AdminUnlessOpen: "Needs the `admin` permission on `**`, unless access control is off.",
	client.MayReadStatus:   "Needs the `monitor` or `backup` permission on `**`, unless access control is off.",
	client.MayMonitor:      "Needs the `monitor` permission on `**`.",
	client.MayManage:       "Needs the `admin` permission on `**`, or the `owner` permission on the namespace.",
	client.MayBackUp:       "Needs the `backup` permission on `**`.",
	client.Public:          "Needs no authentication.",
	client.MayReport:       "Needs the `report` permission, unless access control is off.",
	client.LoggedIn:        "Needs authentication if access control is on.",
	client.AnyLogin:        "Needs a user or a robot if access control is on.",
	client.OwnAccount:      "Needs a user who has logged in with a password or through an identity provider.",
	client.MayPull:         "Needs the `pull` permission on the repository.",
	client.MayPush:         "Needs the `push` permission on the repository.",
	client.MayDelete:       "Needs the `delete` permission on the repository.",
	client.MayAdmin:        "Needs the `admin` permission on the repository, or on `**` if the request names none.",

	client.MayManageUnlessOpen: "Needs the `admin` permission on `**`, or the `owner` permission on a namespace, " +
		"unless access control is off.",
}

// stabilityTexts warns of the calls that scripts shouldn't rely on.
var stabilityTexts = map[client.Stability]string{
	client.Provisional: "**Provisional:** a minor release may change or remove this call.",
	client.Internal: "**Internal:** this call is for Pier's own commands and pages. From version 1.0 on, it is " +
		"compatible only between consecutive minor releases.",
}

const apiDescription = "Every node serves every call. A GET changes nothing, and has its request in the query. " +
	"A POST has a JSON body. Unknown and repeated fields and parameters are rejected.\n\n" +
	"Later versions may add fields to responses, and new values to their enumerations, including the error codes. " +
	"Clients must expect both.\n\n" +
	"Each call has the tag `stable`, `provisional` or `internal`. Scripts should use only the stable calls."

// generator builds the OpenAPI document.
type generator struct {
	*testing.T
	comments   map[string]string // the doc comments of package client, by Name or Type.Field
	names      map[string]string // the names of the declared calls, by path
	errorCodes map[string]string // the meaning of each error code
	schemas    object            // by the name of the type
}

// readSource parses the source code of package client, and stores its doc comments in g.comments and the names of its
// calls in g.names.
func (g *generator) readSource() {
	files, _ := filepath.Glob("../client/*.go") // Glob fails only for an invalid pattern.
	for _, name := range append(files, errorCodesFile) {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
		if err != nil {
			g.Fatal(err)
		}
		for _, decl := range file.Decls {
			if decl, ok := decl.(*ast.GenDecl); ok && !strings.HasSuffix(name, "_test.go") {
				for _, spec := range decl.Specs {
					g.readSpec(spec, decl.Doc)
					if name == errorCodesFile && decl.Tok == token.CONST {
						g.readErrorCode(spec.(*ast.ValueSpec))
					}
				}
			}
		}
	}
}

// errorCodesFile declares the error codes, and no other constants.
const errorCodesFile = "../apierr/apierr.go"

// readErrorCode records the meaning of an error code, from a comment such as "Denied means that ...".
func (g *generator) readErrorCode(spec *ast.ValueSpec) {
	name := spec.Names[0].Name
	code, _ := strconv.Unquote(spec.Values[0].(*ast.BasicLit).Value)

	meaning := strings.TrimPrefix(strings.TrimPrefix(g.comments[name], name+" means "), "that ")
	g.errorCodes[code] = capitalized(meaning)
}

func capitalized(text string) string { return strings.ToUpper(text[:1]) + text[1:] }

// readSpec records the documentation of one type or variable declaration. outer is the comment above the type or var
// keyword.
func (g *generator) readSpec(spec ast.Spec, outer *ast.CommentGroup) {
	note := func(name string, own, fallback *ast.CommentGroup) {
		g.comments[name] = strings.Join(strings.Fields(cmp.Or(own, fallback).Text()), " ")
	}

	ast.Inspect(spec, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.TypeSpec:
			note(n.Name.Name, n.Doc, outer)
		case *ast.ValueSpec:
			note(n.Names[0].Name, n.Doc, outer)
		case *ast.Field:
			if owner, ok := spec.(*ast.TypeSpec); ok && len(n.Names) > 0 {
				note(owner.Name.Name+"."+n.Names[0].Name, n.Doc, n.Comment)
			}
		case *ast.KeyValueExpr:
			key, _ := n.Key.(*ast.Ident)
			if value, ok := n.Value.(*ast.BasicLit); ok && key.String() == "Path" {
				path, _ := strconv.Unquote(value.Value) // The parser has already validated the literal.
				g.names[path] = spec.(*ast.ValueSpec).Names[0].Name
			}
		}
		return true
	})
}

func (g *generator) document() object {
	routes := newUnconnected().routes
	// Generate the request schemas first, so that types that also appear in responses require only what a request does.
	for _, e := range routes {
		if e.handle != nil && e.method == http.MethodPost {
			g.schema(reflect.TypeOf(e.handle).In(2), false)
		}
	}

	paths, others := object{}, g.otherOperations()
	for _, e := range routes {
		op := others[e.path]
		switch {
		case e.peer:
			continue
		case e.handle != nil:
			op = g.declaredOperation(e)
		case op == nil:
			g.Fatalf("%s isn't a declared call; add it to otherOperations", e.path)
		}

		op["tags"] = []client.Stability{cmp.Or(e.stability, "stable")}
		op["description"] = strings.TrimSpace(fmt.Sprint(op["description"], " ", stabilityTexts[e.stability]))
		paths[e.path] = object{strings.ToLower(e.method): op}
	}

	return object{
		"openapi": "3.1.0",
		"info": object{
			"title": "Pier admin API", "version": "1",
			"description": apiDescription,
		},
		"servers":  []object{{"url": client.Prefix}},
		"security": []object{{"basic": []string{}}, {"bearer": []string{}}},
		"tags":     []object{{"name": "stable"}, {"name": client.Provisional}, {"name": client.Internal}},
		"paths":    paths,

		"x-error-codes": g.errorCodes,
		"components": object{
			"responses": object{"Refusal": object{
				"description": "The call was rejected or has failed.",
				"content":     content("application/json", g.schema(reflect.TypeFor[apierr.Body](), true)),
			}},
			"schemas": g.schemas,
			"securitySchemes": object{
				"basic": object{
					"type": "http", "scheme": "basic",
					"description": "A user with its password or personal token, or a robot with its secret.",
				},
				"bearer": object{"type": "http", "scheme": "bearer", "description": "A robot's secret, or a token from /token."},
			},
		},
	}
}

func content(mediaType string, schema object) object {
	return object{mediaType: object{"schema": schema}}
}

func parameter(name, in, description string, schema object) object {
	return withDescription(object{"name": name, "in": in, "required": in == "path", "schema": schema}, description)
}

// withDescription adds a description to o, unless the description is empty.
func withDescription(o object, description string) object {
	if description != "" {
		o["description"] = description
	}
	return o
}

// operation returns the OpenAPI operation for an API call. text describes the call, and answer is its 200 response.
func (g *generator) operation(name, text string, right client.Right, parameters []object, answer object) object {
	if text == "" || rightTexts[right] == "" {
		g.Fatalf("%s needs a doc comment, and its right needs a line in rightTexts", name)
	}

	summary, rest, _ := strings.Cut(capitalized(text), ". ")
	op := object{
		"operationId": name, "summary": strings.TrimSuffix(summary, "."),
		"description": strings.TrimSpace(rest + " " + rightTexts[right]),
		"responses": object{
			"200":     withDescription(answer, "The call has succeeded."),
			"default": object{"$ref": "#/components/responses/Refusal"},
		},
	}

	if right == client.Public {
		op["security"] = []object{}
	}
	if len(parameters) > 0 {
		op["parameters"] = parameters
	}

	return op
}

func (g *generator) declaredOperation(e route) object {
	name, handle := g.names[e.path], reflect.TypeOf(e.handle)
	var parameters []object
	if e.method == http.MethodGet {
		parameters = g.query(handle.In(2))
	} else if e.right >= client.MayPull {
		const text = "The repository that the body names. The node checks permissions before it reads the body."
		parameters = []object{parameter("repository", "query", text, object{"type": "string"})}
		parameters[0]["required"] = slices.ContainsFunc(client.FieldsOf(handle.In(2)), func(f client.Field) bool {
			return f.Name == "repository" && f.Required
		})
	}
	answer := object{"content": content("application/json", g.schema(handle.Out(0), true))}
	op := g.operation(name, strings.TrimPrefix(g.comments[name], name+" "), e.right, parameters, answer)
	if e.method == http.MethodPost {
		op["requestBody"] = object{"required": true, "content": content("application/json", g.schema(handle.In(2), false))}
	}
	return op
}

// otherOperations describes the routes that aren't a client.Call, by path.
func (g *generator) otherOperations() map[string]object {
	text, file := object{"type": "string"}, object{"application/octet-stream": object{}}
	checksum := object{client.HeaderChecksum: object{"description": "The SHA-256 of the body in hex.", "schema": text}}
	return map[string]object{

		client.PathOpenAPI: g.operation("GetOpenAPI", "Returns this document.", client.LoggedIn, nil,
			object{"content": content("application/json", object{"type": "object"})}),
		client.PathState: g.operation("ReadState", "Downloads a consistent copy of the cluster's state.", client.MayBackUp,
			[]object{parameter("checksum", "query", "`crc32c` selects CRC-32C instead of SHA-256.", text)},
			object{"content": file, "headers": checksum}),
		client.PathBlobBatch: g.operation("ReadBlobs",
			"Downloads blobs of at most 256 KiB, each preceded by its size as a big-endian 32-bit integer. "+
				"The size 0xffffffff stands for a blob that must be downloaded on its own.",
			client.MayBackUp, []object{parameter("digests", "query", "Up to 256 digests, separated by commas.", text)},
			object{"content": file}),
		client.PathBlobs + "{digest}": g.operation("OpenBlob", "Downloads a blob. The caller must check its digest.",
			client.MayBackUp, []object{parameter("digest", "path", "", text)}, object{"content": file}),
		client.PathEventStream: g.operation("StreamEvents",
			"Sends events as server-sent events, and new ones as they come. The `id` of a message is a cursor, and its "+
				"`data` is an `Event` in JSON. A message without `data` only moves the cursor. Without `after` and `since`, "+
				"the stream begins now. It ends after five minutes; connect again with the last cursor.",
			client.LoggedIn, append(g.query(reflect.TypeFor[client.EventsRequest]()),
				parameter("Last-Event-ID", "header", "A cursor. It replaces `after`.", text)),
			object{"content": content("text/event-stream", text)}),
	}
}

// query returns the OpenAPI query parameters for the fields of the request type t.
func (g *generator) query(t reflect.Type) (parameters []object) {
	for _, f := range client.FieldsOf(t) {
		schema := g.schema(f.Go.Type, false)
		g.addEnumeration(schema, f)

		described := parameter(f.Name, "query", g.describeField(f, true), schema)
		described["required"] = f.Required
		parameters = append(parameters, described)
	}
	return parameters
}

func goName(f client.Field) string { return f.Owner.Name() + "." + f.Go.Name }

// describeField returns a field's doc comment, followed by the rules that its tags state.
func (g *generator) describeField(f client.Field, inRequest bool) string {
	text := g.comments[goName(f)]

	switch {
	case f.Alias != "":
		text += " A request may also call it `" + f.Alias + "`."
	case f.Output:
		text += " Requests may repeat this field of a response, which has no effect."
	case f.Size:
		text += " A request may give it as a number of bytes, or as a text with a unit."
	case f.Go.Type == reflect.TypeFor[time.Time]() && inRequest:
		text += " It may also be a date, or a duration that counts back from now."
	}

	if f.NonEmpty {
		text += " An empty or zero value is refused."
	}
	return text
}

// schema returns the JSON Schema of a type. A struct is added to schemas, and the result refers to it. In an answer,
// fields without omitempty are required. In a request, client.Field says which are.
func (g *generator) schema(t reflect.Type, answer bool) object {
	switch zero := reflect.Zero(t); {
	case t == reflect.TypeFor[time.Time]():
		return object{"type": "string", "format": "date-time"}
	case t.Kind() == reflect.Pointer:
		return object{"anyOf": []object{g.schema(t.Elem(), answer), {"type": "null"}}}
	case t.Kind() == reflect.Slice:
		return object{"type": []string{"array", "null"}, "items": g.schema(t.Elem(), answer)}
	case t.Kind() == reflect.Map:
		return object{"type": []string{"object", "null"}, "additionalProperties": g.schema(t.Elem(), answer)}
	case t.Kind() == reflect.Struct:
		return g.structSchema(t, answer)
	case t.Kind() == reflect.Interface:
		return object{}
	case t.Kind() == reflect.String:
		return object{"type": "string"}
	case t.Kind() == reflect.Bool:
		return object{"type": "boolean"}
	case zero.CanInt():
		return object{"type": "integer", "format": "int64"}
	case zero.CanUint():
		return object{"type": "integer", "format": "int64", "minimum": 0}
	case zero.CanFloat():
		return object{"type": "number", "format": "double"}
	}

	g.Fatalf("can't generate a JSON Schema for the type %s; add a case for it to generator.schema", t)
	return nil
}

func (g *generator) structSchema(t reflect.Type, answer bool) object {
	name := t.Name()
	if t.PkgPath() == reflect.TypeFor[apierr.Body]().PkgPath() {
		name = "Error" + name
	} else if t.PkgPath() != reflect.TypeFor[client.None]().PkgPath() {
		g.Fatalf("the API uses the type %s, want a named type that is declared in package client", t)
	}

	if g.schemas[name] == nil {
		properties, required := object{}, []string{}
		s := withDescription(object{"type": "object", "properties": properties}, g.comments[name])
		g.schemas[name] = s
		for _, f := range client.FieldsOf(t) {
			property := withDescription(g.schema(f.Go.Type, answer), g.describeField(f, !answer))
			g.addEnumeration(property, f)
			if f.Output {
				property["readOnly"] = true
			}

			properties[f.Name] = property
			if f.Required || (answer && !f.Omitted) {
				required = append(required, f.Name)
				s["required"] = required
			}
		}
	}

	return object{"$ref": "#/components/schemas/" + name}
}
