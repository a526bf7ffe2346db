package admin

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
)

const referenceHead = `# API reference

<!-- Generated from api/admin/openapi.json by: go test ./api/admin -run OpenAPI -update -->

All paths are below ` + "`/api/v1`" + `. [Admin API](../guides/admin-api.md) shows how to log in and make a call.
An error response is an [ErrorBody](#errorbody), with one of the [error codes](#error-codes).
Parameters and fields in **bold** are required in a request, and always present in a response.
Expect new fields, and new values of enumerations, in the responses of later versions.
Calls are [stable](stability.md) unless they are marked as provisional or internal.
`

// apiSchema holds the parts of a JSON Schema that appear in docs/reference/api.md.
type apiSchema struct {
	Ref                         string `json:"$ref"`
	Type                        any    // a name, or a list of a name and "null"
	Format, Description         string
	Items, AdditionalProperties *apiSchema
	AnyOf                       []apiSchema
	Properties                  map[string]apiSchema
	Required, Enum              []string
}

// String returns the type in Markdown.
func (s apiSchema) String() string {
	switch name := path.Base(s.Ref); {
	case s.Ref != "":
		return fmt.Sprintf("[%s](#%s)", name, strings.ToLower(name))
	case s.AnyOf != nil:
		return s.AnyOf[0].String() + " or null"
	case s.Items != nil:
		return "list of " + s.Items.String()
	case s.AdditionalProperties != nil:
		return "map of " + s.AdditionalProperties.String()
	case s.Format == "date-time":
		return "time"
	case s.Enum != nil:
		return "`\"" + strings.Join(s.Enum, "\"`, `\"") + "\"`"
	}
	return fmt.Sprint(cmp.Or(s.Type, "any"))
}

type apiBody struct {
	Content map[string]struct{ Schema apiSchema }
}

// String returns the type of a JSON body, or the media type of another body.
func (b apiBody) String() string {
	if c, ok := b.Content["application/json"]; ok {
		return c.Schema.String()
	}
	return "`" + strings.Join(slices.Sorted(maps.Keys(b.Content)), "`, `") + "`"
}

type apiOperation struct {
	Summary, Description string
	Parameters           []struct {
		Name, In, Description string
		Required              bool
		Schema                apiSchema
	}
	RequestBody *apiBody
	Responses   map[string]apiBody
}

func (op apiOperation) String() string {
	text := fmt.Sprintf("%s. %s\n\n", op.Summary, op.Description)
	for _, p := range op.Parameters {
		text += markdownItem(p.In+" "+label(p.Name, p.Required), p.Schema, p.Description)
	}
	if op.RequestBody != nil {
		text += markdownItem("body", op.RequestBody, "")
	}
	return text + markdownItem("response", op.Responses["200"], "")
}

func label(name string, isRequired bool) string {
	if isRequired {
		return "**`" + name + "`**"
	}
	return "`" + name + "`"
}

// markdownItem formats a field or parameter as a Markdown list item.
func markdownItem(name string, typ fmt.Stringer, description string) string {
	return strings.TrimSuffix(fmt.Sprintf("- %s: %s — %s", name, typ, description), " — ") + "\n"
}

// reference returns docs/reference/api.md for an OpenAPI document.
func reference(openAPI []byte) (string, error) {
	var doc struct {
		Paths      map[string]map[string]apiOperation
		Components struct{ Schemas map[string]apiSchema }
		ErrorCodes map[string]string `json:"x-error-codes"`
	}
	if err := json.Unmarshal(openAPI, &doc); err != nil {
		return "", err
	}

	calls := map[string]string{} // the Markdown of the calls, by the resource that they act on
	for _, p := range slices.Sorted(maps.Keys(doc.Paths)) {
		noun := strings.Split(p, "/")[1]
		for method, op := range doc.Paths[p] { // a path has one method
			calls[cmp.Or(singular[noun], noun)] += fmt.Sprintf("\n### `%s %s`\n\n%s", strings.ToUpper(method), p, op)
		}
	}

	var index, page string
	for _, noun := range slices.Sorted(maps.Keys(calls)) {
		index += fmt.Sprintf("[%s](#calls-%s),\n", noun, strings.ReplaceAll(noun, ".", ""))
		page += "\n## Calls: " + noun + "\n" + calls[noun]
	}

	page += "\n## Error codes\n\n| Code | Meaning |\n|---|---|\n"
	for _, code := range slices.Sorted(maps.Keys(doc.ErrorCodes)) {
		page += fmt.Sprintf("| `%s` | %s |\n", code, doc.ErrorCodes[code])
	}

	page += "\n## Types\n"
	for _, name := range slices.Sorted(maps.Keys(doc.Components.Schemas)) {
		s, fields := doc.Components.Schemas[name], ""
		for _, field := range slices.Sorted(maps.Keys(s.Properties)) {
			property := s.Properties[field]
			fields += markdownItem(label(field, slices.Contains(s.Required, field)), property, property.Description)
		}
		page += "\n### " + name + "\n\n" + strings.TrimSpace(s.Description+"\n\n"+fields) + "\n"
	}

	return referenceHead + "\nJump to\n" + index + "or the [types](#types).\n" + page, nil
}

// singular maps plural resource names to their singular, so that the API reference shows a resource's list call in the
// same section as its other calls.
var singular = map[string]string{
	"policies": "policy", "repositories": "repository", "signers": "signer", "tags": "tag", "upstreams": "upstream",
	"webhooks": "webhook",
}
