package mirror

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	"pier/internal/oci"
	"pier/internal/pattern"
)

func TestOnlyTheFormerDefaultOfFreshEndsWithTheFinalization(t *testing.T) {
	for _, tc := range []struct {
		name    string
		stored  time.Duration
		changes map[string]string
		want    time.Duration
	}{
		{"the former default", time.Minute, nil, 0},
		{"a form that repeats it", time.Minute, map[string]string{"fresh": "1m", "delay": "1d"}, 0},
		{"another value", time.Hour, nil, time.Hour},
		{"a change to one minute", time.Hour, map[string]string{"fresh": "1m"}, time.Minute},
	} {
		u, err := Upstream{Name: DockerHub, Fresh: tc.stored}.WithSettings(DockerHub, tc.changes, "")
		if err != nil {
			t.Fatalf("%s: can't change the settings: %v", tc.name, err)
		}

		var loaded Upstream
		body, _ := json.Marshal(u)
		if err := json.Unmarshal(body, &loaded); err != nil || loaded.finalized().Fresh != tc.want {
			t.Errorf("%s: fresh = %s (error: %v), want %s", tc.name, loaded.finalized().Fresh, err, tc.want)
		}
	}
}

func TestListedNamespacesIncludeWhatTheListAllows(t *testing.T) {
	repos := []oci.Repo{"docker.io/acme/app", "docker.io/library/alpine"}

	for allow, want := range map[string][]oci.Repo{
		"acme/**":                 repos[:1],
		"acme/app":                repos[:1],
		"docker.io/acme/*":        repos[:1],
		"index.docker.io/acme/**": repos[:1],
		"library/*":               repos[1:],
		"alpine":                  repos,
		"docker.io/**":            repos,
		"**":                      repos,
	} {
		u := NewUpstream(DockerHub)
		u.Allow = []string{allow}

		included := slices.DeleteFunc(slices.Clone(repos), func(repo oci.Repo) bool {
			contains := func(n pattern.Namespace) bool { return n.Contains(string(repo)) }
			return !slices.ContainsFunc(u.ListedNamespaces(), contains)
		})
		if !slices.Equal(included, want) {
			t.Errorf("the namespaces of %s include %v, want %v", allow, included, want)
		}
	}
}
