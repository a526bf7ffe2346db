package apply

import (
	"slices"
	"strings"
	"testing"
)

var badFiles = map[string]string{
	"":                            "the file is empty",
	"robots: [":                   "line 1",
	"robots:":                     "line 1: robots must be a list",
	"robots: []\nrobots: []":      "line 2: the key \"robots\" appears twice",
	"robots: []\n---\ngrants: []": "more than one YAML document",
	"users: []":                   "unknown key \"users\"",
	"robots: &a [{name: a}, *a]":  "aliases aren't supported",
	"robots: [{name: *hush}]":     "aliases aren't supported",
	"robots: [{disabled: hush}]":  "disabled must be true or false",
	"policies: [{keep_last: -1}]": "keep_last must be a whole number",
	"policies: [{quota: hush}]":   "quota must be a size",
	"policies: [{keep_last: 1, keep-last: 2}]":   "appears twice",
	"policies: [{used: 1}]":                      "unknown key \"used\"",
	"webhooks: [{url: https://hush}]":            "unknown key \"url\"",
	"providers: [{ldap: {bind_password: hush}}]": "unknown key \"bind_password\"",
	"providers: [{oidc: {client_secret: hush}}]": "unknown key \"client_secret\"",
}

func TestBadFilesAreRefused(t *testing.T) {
	check := func(text, want string) {
		_, err := Parse(strings.NewReader(text))
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hush") {
			t.Errorf("Parse(%.60q) = %v, want an error that contains %q and no secret", text, err, want)
		}
	}
	for text, want := range badFiles {
		check(text, want)
	}
	check("robots: []\n"+strings.Repeat("#", maxFileSize), "larger than 2.0 MiB")
	check(strings.Repeat("[", 100_000), "depth")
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
		file, err := Parse(strings.NewReader(text))
		if err != nil {
			return
		}

		var written strings.Builder
		if err := file.Write(&written); err != nil {
			t.Fatal(err)
		}

		again, err := Parse(strings.NewReader(written.String()))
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
