package repo

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"pier/cmd/pier/config"
)

var update = flag.Bool("update", false, "rewrite the settings in the chart's schema")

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
