package apply

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pier/api/client"
	"pier/internal/textfile"
)

var badFiles = map[string]string{
	"":                            "is empty",
	"robots: [":                   "line 1",
	"robots:":                     "line 1: robots must be a list",
	"robots: []\nrobots: []":      "line 2: the key \"robots\" appears twice",
	"robots: []\n---\ngrants: []": "line 2: want one YAML document",
	"users: []":                   "unknown key \"users\"",
	"robots: &a [{name: a}, *a]":  "aliases aren't supported",
	"robots: [{name: *hush}]":     "aliases aren't supported",
	"robots: [{disabled: hush}]":  "disabled must be true or false",
	"policies: [{keep_last: -1}]": "keep_last must be a whole number",
	"policies: [{quota: hush}]":   "quota: want a size",
	"policies: [{keep_last: 1, keep-last: 2}]":   "appears twice",
	"grants: [{right: pull, permission: push}]":  "different values",
	"robots: [{permission: pull}]":               "unknown key \"permission\"",
	"namespace: ''":                              "namespace can't be empty",
	"policies: [{keep_last: 0}]":                 "keep_last can't be empty or zero",
	"policies: [{quota: 0B}]":                    "quota can't be empty or zero",
	"policies: [{retention: [{keep_tags: []}]}]": "keep_tags can't be empty",
	"providers: [{require_groups: []}]":          "require_groups can't be empty",
	"webhooks: [{repositories: []}]":             "repositories can't be empty",
	"upstreams: [{settings: {allow: []}}]":       "allow can't be empty",
	"upstreams: [{settings: {user: [hush]}}]":    "user must be a string",
	"policies: [{used: 1}]":                      "unknown key \"used\"",
	"webhooks: [{url: https://hush}]":            "unknown key \"url\"",
	"providers: [{ldap: {bind_password: hush}}]": "unknown key \"bind_password\"",
	"providers: [{oidc: {client_secret: hush}}]": "unknown key \"client_secret\"",
}

func TestBadFilesAreRefused(t *testing.T) {
	check := func(text, want string) {
		_, err := Parse(textfile.File{Text: text})
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hush") {
			t.Errorf("Parse(%.60q) = %v, want an error that contains %q and no secret", text, err, want)
		}
	}
	for text, want := range badFiles {
		check(text, want)
	}
	check(strings.Repeat("[", 100_000), "depth")
}

func TestOtherSpellingsMeanTheSame(t *testing.T) {
	for text, usual := range map[string]string{
		"grants: [{permission: pull}]":                 "grants: [{right: pull}]",
		"grants: [{permission: pull, right: pull}]":    "grants: [{right: pull}]",
		"policies: [{keep_last: 010}]":                 "policies: [{keep_last: 10}]",
		"policies: [{keep_last: 09}]":                  "policies: [{keep_last: 9}]",
		"---\nrobots: []\n---\n# The end\n":            "robots: []",
		"policies: [{quota: 1073741824}]":              "policies: [{quota: 1GiB}]",
		"policies: [{quota: '1073741824'}]":            "policies: [{quota: 1GiB}]",
		"upstreams: [{settings: {limit: 1073741824}}]": "upstreams: [{settings: {limit: '1073741824'}}]",
		"upstreams: [{settings: {allow: [a, b/*]}}]":   "upstreams: [{settings: {allow: a b/*}}]",
	} {
		got, err := Parse(textfile.File{Text: text})
		want, _ := Parse(textfile.File{Text: usual})
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("Parse(%q) = %+v, %v, want %+v", text, got, err, want)
		}
	}
}

// A policy stores no empty rule, so each of its keys is refused when empty, unless that equals the default.
func TestNoRuleOfAPolicyIsIgnored(t *testing.T) {
	emptyValues := map[reflect.Kind]string{reflect.String: "''", reflect.Slice: "[]", reflect.Int: "0", reflect.Int64: "0"}

	for key, field := range fields(reflect.ValueOf(client.Policy{})) {
		if field.Kind() == reflect.Bool || key == "pattern" || key == "trust" {
			continue
		}

		text := "policies: [{" + key + ": " + emptyValues[field.Kind()] + "}]"
		if _, err := Parse(textfile.File{Text: text}); err == nil || !strings.Contains(err.Error(), "can't be empty") {
			t.Errorf("Parse(%q) = %v, want an error about the empty value; add the key to neverEmpty", text, err)
		}
	}
}

// Writing an accepted file and parsing it again preserves its values.
func FuzzParse(f *testing.F) {
	for text := range badFiles {
		f.Add(text)
	}
	f.Add("policies: [{pattern: '**', quota: 1GiB, keep_last: 3, keep_tags: ['1', 'null']}]\nrobots: [{disabled: true}]")
	f.Add("upstreams: [{name: a, settings: {offline: true, ca: \" a\\nb\"}}]")
	f.Add("providers: [{ldap: {groups: {map: {a: b}}}}]")

	f.Fuzz(func(t *testing.T, text string) {
		file, err := Parse(textfile.File{Text: text})
		if err != nil {
			return
		}

		var written strings.Builder
		if err := file.Write(&written); err != nil {
			t.Fatal(err)
		}

		again, err := Parse(textfile.File{Text: written.String()})
		if err != nil {
			t.Fatalf("the written file can't be parsed again: %v\n%s", err, &written)
		}

		wantSame(t, file.Trust, again.Trust)
		wantSame(t, file.Providers, again.Providers)
		wantSame(t, file.Policies, again.Policies)
		wantSame(t, file.Upstreams, again.Upstreams)
	})
}

// wantSame checks that the original entries a equal the entries b, which were written and parsed again.
func wantSame[T any](t *testing.T, a, b []T) {
	if !slices.EqualFunc(a, b, func(a, b T) bool { return len(differences(a, b)) == 0 }) {
		t.Errorf("writing and parsing changed %+v to %+v, want the entries unchanged", a, b)
	}
}

func FuzzHeaders(f *testing.F) {
	f.Add("X-Token: hush \n#X-Old: 1\n\nx-other:a:b")

	f.Fuzz(func(t *testing.T, text string) {
		headers, err := parseHeaders(textfile.File{Text: text})
		if err != nil {
			return
		}

		var written strings.Builder
		for name, value := range headers {
			fmt.Fprintf(&written, "%s: %s\n", name, value)
		}

		again, err := parseHeaders(textfile.File{Text: written.String()})
		if err != nil || !maps.Equal(again, headers) {
			t.Errorf("the headers %q were read back as %q, %v", headers, again, err)
		}
	})
}
