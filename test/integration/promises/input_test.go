package promises

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"pier/api/admin"
	"pier/api/client"
	"pier/test/kit/tier"
)

// inputCase shows that the fields of a request have an effect. Each of its requests gets a new inputSite.
type inputCase struct {
	// calls has the paths of the calls that take the request, separated by spaces.
	calls string
	// nodes is the size of the cluster, if it needs more than one node.
	nodes int
	// prepare runs first, and may be nil. The calls in before follow, each written as "PATH JSON".
	prepare func(*inputSite)
	before  []string

	// request must succeed. The words in inputSite.words are replaced in it, as in all other JSON of a case.
	request string
	// others gives one field at a time another value, written as FIELD=JSON. A dot leads into an object, or into the first
	// entry of a list. The request must then succeed with another outcome, or be refused if the entry begins with "!".
	others []string

	// probe observes what the admin API doesn't show. It may be nil.
	probe func(*inputSite) any
}

// For every parameter and field of a public call, two values lead to different responses or states, or one is refused.
func TestEveryInputHasAnEffect(t *testing.T) {
	api := readAPI(t)

	for i, c := range inputCases {
		for call := range strings.FieldsSeq(c.calls) {
			t.Run(fmt.Sprint(call[1:], "#", i), func(t *testing.T) {
				if !slices.Contains([]string{"/tags", "/policy/remove", "/access/grant"}, call) {
					tier.Full(t)
				}
				t.Parallel()

				c.check(t, api, call)
			})
		}
	}
}

func TestEveryInputHasACase(t *testing.T) {
	api := readAPI(t)

	covered := map[string]bool{}
	for _, c := range inputCases {
		for call := range strings.FieldsSeq(c.calls) {
			for _, other := range c.others {
				field, _, _ := strings.Cut(strings.TrimPrefix(other, "!"), "=")
				covered[call+" "+field] = true
			}
		}
	}

	exceptions := maps.Clone(inputsWithoutCase)
	for call := range api.Paths {
		for field, declared := range api.inputs(call) {
			name := call + " " + field
			delete(exceptions, name)

			if !covered[name] && inputsWithoutCase[name] == "" && !declared.ReadOnly {
				t.Errorf("%s has no case, want one in inputCases that shows its effect", name)
			}
		}
	}

	for name := range exceptions {
		t.Errorf("%s is listed in inputsWithoutCase, but no public call has it", name)
	}
}

func (c inputCase) check(t *testing.T, api apiDocument, call string) {
	var original string
	c.withSite(t, api, func(site *inputSite) {
		c.wantRefusals(site, call)
		original = c.outcome(site, call, c.request)
	})

	repeat := func(request string) (outcome string) {
		c.withSite(t, api, func(site *inputSite) { outcome = c.outcome(site, call, request) })
		return outcome
	}

	// Anything random in an outcome would make all values seem to have an effect.
	if tier.IsLong() {
		if again := repeat(c.request); again != original {
			t.Fatalf("the same request had two outcomes, want only one:\n%s\n%s", original, again)
		}
	}

	for _, other := range c.others {
		if !strings.HasPrefix(other, "!") && repeat(withField(t, c.request, other)) == original {
			t.Errorf("%s has no effect on %s %s, want another outcome than:\n%s", other, call, c.request, original)
		}
	}
}

// wantRefusals sends the values that must be refused, and leaves out each field that the document calls required.
func (c inputCase) wantRefusals(site *inputSite, call string) {
	var changes []string
	for _, other := range c.others {
		if change, isRefused := strings.CutPrefix(other, "!"); isRefused {
			changes = append(changes, change)
		}
	}
	for field, declared := range site.api.inputs(call) {
		if declared.isRequired {
			changes = append(changes, field+"=")
		}
	}

	for _, change := range changes {
		request := withField(site.T, c.request, change)
		if request == withField(site.T, c.request, "=") {
			continue // The request lacks the object that would have the field.
		}

		_, err := site.send(call, request)
		refusal, ok := errors.AsType[*client.Error](err)
		if !ok || refusal.Status >= http.StatusInternalServerError || strings.Contains(refusal.Message, "unknown field") {
			site.T.Errorf("%s %s = %v, want a refusal of %s", call, request, err, change)
		}
	}
}

// stateCalls together show the registry's contents and settings.
var stateCalls = []string{
	`/access`, `/access/limits`, `/access/providers`, `/access/trust`, `/allowlist`, `/in-use`, `/policies`, `/signers`,
	`/repositories`, `/repository/readme {"repository":"team/app"}`, `/tags {"repository":"team/app"}`, `/trash`,
	`/upstreams`, `/webhooks`,
}

// varying matches what differs between two runs of the same test: times of day, durations, secrets and random IDs.
var varying = regexp.MustCompile(
	`T[\d:.]+Z|"milliseconds":\d+|"secrets":\["[^]]*|` +
		`"(secret|token|id|cluster_id|next|request|address|fingerprint)":"(\\.|[^"])*"`)

// outcome sends a request that must succeed, and returns its response and the resulting state.
func (c inputCase) outcome(site *inputSite, call, request string) string {
	parts := []any{site.must(call + " " + request)}

	if !site.api.isRead(call) {
		site.settle()

		for _, read := range stateCalls {
			call, request, _ := strings.Cut(read, " ")
			response, err := site.send(call, request)
			parts = append(parts, response, err == nil) // A node that has left its cluster stops.
		}
	}
	if c.probe != nil {
		parts = append(parts, c.probe(site))
	}

	return varying.ReplaceAllString(fmt.Sprintln(parts...), "")
}

// withField returns a JSON object after a change of the form FIELD=JSON. Without the JSON, the field is removed.
func withField(t testing.TB, request, change string) string {
	name, value, _ := strings.Cut(change, "=")

	var root map[string]any
	if err := json.Unmarshal([]byte(request), &root); err != nil {
		t.Fatalf("the request %s is invalid: %v", request, err)
	}

	steps := strings.Split(name, ".")
	object := root
	for _, step := range steps[:len(steps)-1] {
		inner := object[step]
		if list, isList := inner.([]any); isList {
			inner = list[0]
		}
		object, _ = inner.(map[string]any)
	}

	last := steps[len(steps)-1]
	delete(object, last)
	if value != "" {
		object[last] = json.RawMessage(value)
	}

	changed, err := json.Marshal(root)
	if err != nil {
		t.Fatalf("the change %s is invalid: %v", change, err)
	}
	return string(changed)
}

// apiDocument has the parts of the OpenAPI document that declare input.
type apiDocument struct {
	Paths map[string]map[string]struct {
		Tags       []string
		Parameters []struct {
			Name     string
			Required bool
		}
		RequestBody struct {
			Content map[string]struct{ Schema apiSchema }
		}
	}
	Components struct{ Schemas map[string]apiSchema }
}

type apiSchema struct {
	Ref        string `json:"$ref"`
	AnyOf      []apiSchema
	Items      *apiSchema
	Properties map[string]apiSchema
	Required   []string
	ReadOnly   bool

	isRequired bool
}

func readAPI(t *testing.T) (api apiDocument) {
	if err := json.Unmarshal([]byte(admin.OpenAPI), &api); err != nil {
		t.Fatal(err)
	}
	return api
}

func (api apiDocument) isRead(call string) bool {
	_, isRead := api.Paths[call]["get"]
	return isRead
}

// inputs returns the parameters and fields of a call, with the names that inputCase.others uses. It returns none for an
// internal call.
func (api apiDocument) inputs(call string) map[string]apiSchema {
	inputs := map[string]apiSchema{}

	for method, operation := range api.Paths[call] {
		switch {
		case slices.Contains(operation.Tags, string(client.Internal)):
		case method == "get":
			for _, parameter := range operation.Parameters {
				inputs[parameter.Name] = apiSchema{isRequired: parameter.Required}
			}
		default:
			api.addFields(inputs, "", operation.RequestBody.Content["application/json"].Schema)
		}
	}

	return inputs
}

func (api apiDocument) addFields(inputs map[string]apiSchema, prefix string, schema apiSchema) {
	object := api.objectOf(schema)

	for name, field := range object.Properties {
		if api.objectOf(field).Properties != nil {
			api.addFields(inputs, prefix+name+".", field)
			continue
		}

		field.isRequired = slices.Contains(object.Required, name)
		inputs[prefix+name] = field
	}
}

// objectOf returns the object that a schema refers to, also through a list or a pointer.
func (api apiDocument) objectOf(schema apiSchema) apiSchema {
	if schema.AnyOf != nil {
		schema = schema.AnyOf[0]
	}
	return api.Components.Schemas[path.Base(cmp.Or(schema.Items, &schema).Ref)]
}
