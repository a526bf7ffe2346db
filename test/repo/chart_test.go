package repo

import (
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"pier/cmd/pier/config"
	"pier/test/kit/golden"
)

var update = flag.Bool("update", false, "rewrite the settings in the chart's schema, and record its new values")

// The Helm chart's schema must list all of Pier's settings. The chart refuses unlisted settings, because an unknown
// setting would crash the pods.
func TestHelmChartSchemaListsAllSettings(t *testing.T) {
	defaults := config.Default()

	var properties []string
	for _, setting := range defaults.Settings() {
		schema := "{}"
		if setting.Name == "maintenance" {
			schema = `{"type": "array"}` // The templates iterate over this setting.
		}
		properties = append(properties, fmt.Sprintf("        %q: %s", setting.Name, schema))
	}
	slices.Sort(properties)

	path := deployPath(t, "chart/values.schema.json")
	got := readFile(t, path)
	list := regexp.MustCompile(`(?s)("settings": \{.*?"properties": \{\n).*?(\n {6}\})`)
	if !list.MatchString(got) {
		t.Fatalf("%s has no list of settings, want one to compare with Pier's settings", path)
	}

	want := list.ReplaceAllString(got, "${1}"+strings.Join(properties, ",\n")+"${2}")
	if *update {
		must(t, os.WriteFile(path, []byte(want), 0o644))
	} else if got != want {
		t.Errorf("%s is out of date; run `go test ./test/repo -run Chart -update`", path)
	}
}

// valueSchema is the part of a JSON schema that names values.
type valueSchema struct {
	Ref         string                 `json:"$ref"`
	Properties  map[string]valueSchema `json:"properties"`
	Definitions map[string]valueSchema `json:"definitions"`
	// Entries is either false, or the schema of the entries whose names the user chooses.
	Entries json.RawMessage `json:"additionalProperties"`
}

// The chart refuses a value that its schema lacks. A value that only values.yaml loses would be accepted and ignored.
func TestHelmChartValuesAreStable(t *testing.T) {
	var schema valueSchema
	must(t, json.Unmarshal([]byte(readFile(t, deployPath(t, "chart/values.schema.json"))), &schema))

	inventory := golden.Inventory{}
	addProperties(inventory, "schema", schema, schema.Definitions)

	var defaults map[string]any
	must(t, yaml.Unmarshal([]byte(readFile(t, deployPath(t, "chart/values.yaml"))), &defaults))
	for name, value := range defaults {
		section, _ := value.(map[string]any)
		inventory.Add("values", name)
		inventory.Add("values."+name, slices.Collect(maps.Keys(section))...)
	}

	golden.Grows(t, "chart", inventory, *update)
}

func addProperties(inventory golden.Inventory, path string, schema valueSchema, definitions map[string]valueSchema) {
	if name, ok := strings.CutPrefix(schema.Ref, "#/definitions/"); ok {
		schema = definitions[name]
	}

	var entries valueSchema
	if json.Unmarshal(schema.Entries, &entries) == nil {
		addProperties(inventory, path+".NAME", entries, definitions)
	}

	for name, property := range schema.Properties {
		inventory.Add(path, name)
		addProperties(inventory, path+"."+name, property, definitions)
	}
}
