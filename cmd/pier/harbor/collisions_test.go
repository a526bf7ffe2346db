package harbor

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"pier/api/client"
	"pier/cmd/pier/apply"
	"pier/internal/textfile"
	"pier/test/kit/tier"
)

// translateAnew translates into a new directory, and returns the text of the files that `pier apply` would read there.
func (m *migration) translateAnew() (summary Summary, text string) {
	dir := filepath.Join(m.T.TempDir(), "harbor")
	summary, err := m.translate(dir)
	m.Must(err)

	paths, _ := filepath.Glob(dir + "/*.yaml")
	for _, path := range paths {
		content, err := os.ReadFile(path)
		m.Must(err)
		text += string(content)
	}
	return summary, text
}

func TestCollidingEntriesAreNamedAndHeld(t *testing.T) {
	tier.Full(t)

	tests := []struct{ existing, named, held string }{
		{`grants: [{subject: root, right: owner, pattern: library/**}]`, "root owner library/**", "library/**"},
		{`robots: [{name: platform-ci}]`, `robot "platform-ci"`, "platform/**"},
		{`robots: [{name: harbor-a-b-c}]`, `robot "harbor-a-b-c"`, "harbor-a-b-c"},
		{`robots: [{name: other, login: robot$a-b-c}]`, `robot "other"`, "harbor-a-b-c"},
		{`robots: [{name: alice}]`, `robot "alice"`, ""},
		{`robots: [{name: ops.admin}]`, `robot "ops.admin"`, "subject: ops.admin\n    right: admin"},
		{`grants: [{subject: anonymous, right: pull, pattern: "*/api"}]`, "anonymous pull */api", ""},
		{`groups: [{name: harbor-1-payments-developers, members: [root]}]`, "harbor-1-payments-developers", ""},
		{`policies: [{pattern: payments/**, keep_last: 77}]`, "policy for payments/**", "payments/**"},
		{`{namespace: payments, policies: [{pattern: payments/**, keep_last: 77}]}`, "policy for", "payments/**"},
		{`{namespace: payments, allowlist: [{id: CVE-2022-42889, pattern: payments/**, reason: x, expires: 2027-02-01}]}`,
			"CVE-2022-42889", "payments/**"},
		{`webhooks: [{name: payments-slack, url_file: url, format: slack, registry: r.lan}]`, "webhook", "payments/**"},
	}

	for _, test := range tests {
		replay(t, "admin", func(t *testing.T, m *migration) {
			dir := t.TempDir()
			m.Must(os.WriteFile(dir+"/url", []byte("https://audit.lan"), 0o600))
			file, err := apply.Parse(textfile.File{Text: test.existing})
			m.Must(err)
			m.addUsers("root")
			m.apply(file, dir)

			summary, text := m.translateAnew()
			if len(summary.Collisions) != 1 || !strings.Contains(summary.Collisions[0], test.named) {
				t.Errorf("collisions with %s = %q, want one that names %s", test.existing, summary.Collisions, test.named)
			}
			if test.held != "" && strings.Contains(text, test.held) {
				t.Errorf("with %s, the files mention %s, want it held back", test.existing, test.held)
			}
		})
	}
}

func TestOnlyContentThatHarborLacksCollides(t *testing.T) {
	tier.Full(t)

	replay(t, "admin", func(t *testing.T, m *migration) {
		_, err := m.importImages(false, "payments/**")
		m.Must(err)
		if summary, _ := m.translateAnew(); len(summary.Collisions) > 0 {
			t.Errorf("collisions after an import = %q, want none", summary.Collisions)
		}

		edited := apply.Repository{Name: "payments/api", Readme: new("This text was written in Pier.")}
		m.apply(apply.File{Repositories: []apply.Repository{edited}}, "")
		if summary, _ := m.translateAnew(); !strings.Contains(fmt.Sprint(summary.Collisions), "README") {
			t.Errorf("collisions = %q, want the edited README", summary.Collisions)
		}

		artifacts := m.responses["GET "+apiPath+artifactsPath("payments/api")+"&page=1&page_size=100"]
		artifacts.JSON = bytes.ReplaceAll(artifacts.JSON, []byte("sha256:"), []byte("sha512:"))

		summary, text := m.translateAnew()
		if !strings.Contains(fmt.Sprint(summary.Collisions), "images in payments/api") {
			t.Errorf("collisions = %q, want the images in payments/api", summary.Collisions)
		}
		if strings.Contains(text, "payments/**") || !slices.Contains(summary.Held, "project-payments.yaml.held") {
			t.Errorf("held files = %q, want all entries for payments in them", summary.Held)
		}
	})
}

func TestDeletedRepositoryCollides(t *testing.T) {
	c := &comparison{translation: newTranslation(nil), withTrash: []string{"other/app", "pay/ledger"}}

	err := c.compareRepositories(t.Context(), &namespace{Name: "pay", file: &apply.File{}})
	if err != nil || len(c.Collisions) != 1 || !strings.Contains(c.Collisions[0], "pay/ledger") {
		t.Errorf("collisions = %q (%v), want only pay/ledger", c.Collisions, err)
	}
}

func TestProjectCollidesWithAnUpstreamUnderItsName(t *testing.T) {
	for prefix, want := range map[string]int{"pay": 1, "pay/vendor": 1, "payments": 0} {
		c := &comparison{translation: newTranslation(nil)}
		c.upstreams = []client.Upstream{{Name: "vendor.lan", Settings: client.UpstreamSettings{"as": prefix}}}
		c.compareUpstreams(t.Context(), &namespace{Name: "pay"})

		if len(c.Collisions) != want {
			t.Errorf("collisions of pay with an upstream at %s = %q, want %d", prefix, c.Collisions, want)
		}
	}
}
