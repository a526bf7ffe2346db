package harbor

import (
	"flag"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"pier/api/client"
	"pier/cmd/pier/apply"
	"pier/internal/textfile"
	"pier/test/kit/ociclient"
	"pier/test/kit/tier"
)

var update = flag.Bool("update", false, "rewrite testdata/translation.golden")

func TestTranslationAppliesAndKeepsTheRobotsLogins(t *testing.T) {
	tier.Full(t)

	const secret = "all-robots-share-this-long-secret"

	replay(t, "admin", func(t *testing.T, m *migration) {
		dir := filepath.Join(t.TempDir(), "harbor")
		summary, err := m.translate(dir)
		m.Must(err)

		m.addUsers("root")
		m.addUsers(summary.Users...)
		for path := range summary.Secrets {
			m.Must(os.WriteFile(filepath.Join(dir, path), []byte(secret), 0o600))
		}

		limits := client.OwnerLimitsChange{AllowHosts: slices.Collect(maps.Values(summary.WebhookHosts))}
		m.Must(client.SetOwnerLimits.Run(t.Context(), m.Nodes[0].Control(), limits))

		got := fmt.Sprintf("%+v\n", summary)
		paths, _ := filepath.Glob(dir + "/*.yaml")
		for _, path := range paths {
			text, err := os.ReadFile(path)
			m.Must(err)
			got += fmt.Sprintf("-- %s --\n%s", filepath.Base(path), text)

			file, err := apply.Parse(textfile.File{Text: string(text)})
			m.Must(err)
			file.Upstreams = nil // Their registries aren't running.
			m.apply(file, dir)
		}

		got = strings.ReplaceAll(got, strings.TrimPrefix(m.url, "http://"), "harbor.lan")
		if *update {
			m.Must(os.WriteFile("testdata/translation.golden", []byte(got), 0o644))
		}
		if want, _ := os.ReadFile("testdata/translation.golden"); got != string(want) {
			t.Error("the files differ from testdata/translation.golden; run with -update, and read the diff")
		}

		if strings.Contains(got, "disabled:") {
			t.Error("the files have the key disabled, want it omitted so that a revocation lasts")
		}
		if again, _ := m.translateAnew(); len(again.Collisions) > 0 {
			t.Errorf("collisions with the applied files = %q, want none", again.Collisions)
		}

		// Each robot must keep access to only its own project, although a naive translation would name all three a-b-c.
		for login, own := range map[string]string{"robot$a+b-c": "a", "robot$a-b+c": "a-b", "robot$a-b-c": "docs"} {
			for _, project := range []string{"a", "a-b"} {
				robot := m.Nodes[0].As(ociclient.Basic(login, secret))
				_, _, err := robot.Want(http.StatusNotFound, http.MethodGet, "/v2/"+project+"/app/tags/list", nil)
				if mayPull := err == nil; mayPull != (project == own) {
					t.Errorf("%s may pull from %s: %t, want access only to %s", login, project, mayPull, own)
				}
			}
		}
	})
}

func TestTranslationNeedsAnAdministrator(t *testing.T) {
	replay(t, "robot", func(t *testing.T, m *migration) {
		if _, err := m.translate(t.TempDir() + "/harbor"); !strings.Contains(fmt.Sprint(err), "administrators") {
			t.Errorf("a robot's translation ended with %v, want a request for an administrator", err)
		}
	})
}

func TestBrokenResponseWritesNoFiles(t *testing.T) {
	for name, breakage := range breakages {
		replay(t, "admin", func(t *testing.T, m *migration) {
			breakage(m.responses["GET /api/v2.0/projects/2/immutabletagrules?page=1&page_size=100"])

			parent := t.TempDir()
			_, err := m.translate(parent + "/harbor")
			if written, _ := os.ReadDir(parent); err == nil || len(written) > 0 {
				t.Errorf("with a page that is %s, Translate wrote %v and returned %v, want only an error", name, written, err)
			}
		})
	}
}

func TestUntranslatableAccountsGetNoGrants(t *testing.T) {
	pull := access{Resource: "repository", Action: "pull"}
	robotWith := func(accesses ...access) robot {
		granted := permission{Kind: "project", Namespace: "team", Access: accesses}
		return robot{Name: "robot$ci", Editable: true, ExpiresAt: -1, Permissions: []permission{granted}}
	}

	expired, legacy := robotWith(pull), robotWith(pull)
	expired.ExpiresAt = 1
	legacy.Editable = false
	denied := robotWith(pull, access{Resource: "repository", Action: "push", Effect: "deny"})
	pushOnly := robotWith(access{Resource: "repository", Action: "push"})

	team := project{Name: "team"}
	tr := newTranslation(nil)
	tr.settings = configuration{"auth_mode": {"ldap_auth"}}
	tr.projects = []project{team}
	tr.addRobots(&tr.global, []robot{expired, legacy, denied, pushOnly})

	for _, name := range []string{"anonymous", "authenticated", "group:admins", "x\ngrants: []"} {
		tr.addUsers([]user{{Username: name, IsAdmin: true}})
		tr.addMembers(&tr.global, team, []member{{Name: name, Type: "u", Role: "developer"}})
	}

	if comments := tr.global.Omitted; len(comments) != 8 || strings.Contains(fmt.Sprint(comments), "\n") {
		t.Errorf("comments = %q, want one line for each of the 8 accounts", comments)
	}
	if len(tr.global.Grants) > 0 {
		t.Errorf("grants = %v, want none", tr.global.Grants)
	}
}

func TestOnlyUnambiguousNamesOfAProviderAreKept(t *testing.T) {
	for mode, want := range map[string]string{"ldap_auth": "[john_doe]", "oidc_auth": "[]", "uaa_auth": "[]"} {
		tr := newTranslation(nil)
		tr.settings = configuration{"auth_mode": {mode}}
		tr.addUsers([]user{{Username: "John_Doe"}, {Username: "Alex"}, {Username: "alex"}})

		if got := fmt.Sprint(tr.Users); got != want {
			t.Errorf("users = %s with %s, want %s", got, mode, want)
		}
	}
}
