package yamldoc

import (
	"bytes"
	"maps"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"pier/internal/textfile"
	"pier/test/kit/saved"
)

func TestEveryFormHasTheSameDocument(t *testing.T) {
	const clean = "name: 設計\ntext: |\n  first\n  second\nlast: 1\n"
	want := map[string]string{"name": "設計", "text": "first\nsecond\n", "last": "1"}

	texts := []string{clean + "\t\n", "---\n" + clean + "---\n", "---\n---\n" + clean + "...\n---\n# The end\n"}
	for _, text := range texts {
		for _, form := range saved.Forms(text) {
			file, _ := textfile.ReadFrom("a.yaml", bytes.NewReader(form.Data), MaxSize)
			root, err := Parse(file)
			if err != nil {
				t.Fatalf("parse %q in the form %s: %v", text, form.Name, err)
			}

			var got map[string]string
			if err := root.Decode(&got); err != nil || !maps.Equal(got, want) {
				t.Errorf("%q in the form %s = %q, %v, want %q", text, form.Name, got, err, want)
			}
		}
	}
}

var mistakes = map[string]string{
	"a: 1\n---\nb: hush":        "a.yaml, line 2: want one YAML document",
	"a: 1\npattern: **":         "a.yaml, line 2: did not find expected alphabetic or numeric character; put quotes",
	"a: 1\ncors-origins: *\n":   "put quotes around a value that begins with *",
	"# *hush\na: 1\nb: [*hush]": "a.yaml, line 3: aliases aren't supported",
	"a: &hush 1\nb: *hush":      "a.yaml, line 1: anchors and aliases aren't supported",
	"a: *":                      "a.yaml, line 1: did not find",
	"a: 1\nb: !hush text":       "a.yaml, line 2: tags aren't supported",
	"a:\n\tb: hush":             "a.yaml, line 2: found character that cannot start any token; indent with spaces",
	"a: hush: b":                "put quotes around a value that contains a colon",
	`a: "C:\hush"`:              "single quotes",
	"a: 1\nb: hush\xe9":         "a.yaml, line 2: this isn't UTF-8 text",
	"a: 1\n\ufeffb: hush":       "a.yaml, line 2: a byte order mark",
}

func TestMistakesAreExplainedWithoutTheirValues(t *testing.T) {
	for text, want := range mistakes {
		_, err := Parse(textfile.File{Name: "a.yaml", Text: text})
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hush") {
			t.Errorf("Parse(%q) = %v, want %q without the value", text, err, want)
		}
	}
}

func hasAlias(n *yaml.Node) bool {
	return n != nil && (n.Kind == yaml.AliasNode || slices.ContainsFunc(n.Content, hasAlias))
}

func FuzzParse(f *testing.F) {
	for text := range mistakes {
		f.Add(text)
	}

	f.Fuzz(func(t *testing.T, text string) {
		root, err := Parse(textfile.File{Name: "a.yaml", Text: text})
		if err != nil && !strings.HasPrefix(err.Error(), "a.yaml") {
			t.Errorf("Parse(%q) = %v, want an error that names the file", text, err)
		}
		if hasAlias(root) {
			t.Errorf("Parse(%q) has returned an alias", text)
		}
	})
}
