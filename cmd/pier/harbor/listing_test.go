package harbor

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"

	"pier/test/kit/tier"
)

func TestDryRunReadsAllPagesAndPullsNothing(t *testing.T) {
	replay(t, "admin", func(t *testing.T, m *migration) {
		result, err := m.importImages(true, "payments/**", "platform/builds")
		if err != nil || result.Failed > 0 || result.Added != 138 || result.Untagged != 4 || result.Bytes == 0 {
			t.Errorf("the dry run = %+v, %v, want 138 tags, 4 untagged images and their size", result, err)
		}
		if pulls := m.pulls.Load(); pulls > 0 {
			t.Errorf("the dry run pulled %d manifests, want none", pulls)
		}
	})
}

func TestImportKeepsPushTimesAndUntaggedImages(t *testing.T) {
	replay(t, "admin", func(t *testing.T, m *migration) {
		result, err := m.importImages(false, "payments/**")
		if err != nil || result.Failed > 0 || result.Untagged != 4 || result.Referrers != 1 {
			t.Errorf("the import = %+v, %v, want 4 untagged images and a referrer", result, err)
		}
		if want := `the retention of "payments" depends on pulls`; !strings.Contains(m.warnings, want) {
			t.Errorf("warnings = %q, want %q", m.warnings, want)
		}

		tags, err := m.Nodes[0].Control().Tags(t.Context(), "payments/api")
		m.Must(err)

		// The images of the pr-* tags have the same build date, so their order shows that Harbor's push times were kept.
		var got []string
		for _, tag := range tags {
			if strings.HasPrefix(tag.Name, "pr-") {
				got = append(got, tag.Name)
			}
		}
		if want := []string{"pr-12", "pr-11", "pr-10", "pr-9", "pr-8", "pr-7"}; !slices.Equal(got, want) {
			t.Errorf("tags from new to old = %q, want %q", got, want)
		}
	})
}

func TestRefusedListingSaysWhatIsMissedAndPullsNothing(t *testing.T) {
	replay(t, "robot", func(t *testing.T, m *migration) {
		result, err := m.importImages(true, "payments/**")
		if pulls := m.pulls.Load(); err != nil || result.Failed > 0 || result.Added != 18 || pulls > 0 {
			t.Errorf("the dry run = %+v, %v with %d pulls, want 18 tags and no pull", result, err, pulls)
		}

		for _, want := range []string{"misses untagged images and push times", "may depend on pulls"} {
			if !strings.Contains(m.warnings, want) {
				t.Errorf("warnings = %q, want %q", m.warnings, want)
			}
		}
	})
}

func TestWrongPasswordDoesNotImportOnlyThePublicProjects(t *testing.T) {
	replay(t, "wrong-password", func(t *testing.T, m *migration) {
		// Harbor accepts the anonymous token that it issues for a wrong password.
		challenge := map[string]string{"WWW-Authenticate": `Bearer service="harbor-registry"`}
		m.responses["GET /v2/"] = &recordedResponse{Status: http.StatusOK, Header: challenge}

		if _, err := m.importImages(false); !errors.Is(err, errLogin) {
			t.Errorf("the import ended with %v, want %v", err, errLogin)
		}
	})
}

// breakages lists the ways in which the tests break a recorded page of a list.
var breakages = map[string]func(*recordedResponse){
	"cut off":       func(r *recordedResponse) { r.JSON = r.JSON[:len(r.JSON)/2] },
	"a web page":    func(r *recordedResponse) { r.JSON = []byte("<html>Maintenance</html>") },
	"empty":         func(r *recordedResponse) { r.JSON = []byte("[]") },
	"without total": func(r *recordedResponse) { delete(r.Header, "X-Total-Count") },
	"bad gateway":   func(r *recordedResponse) { r.Status = http.StatusBadGateway },
}

func TestBrokenPageFailsItsRepository(t *testing.T) {
	tier.Full(t)

	const secondPage = "GET /api/v2.0/projects/platform/repositories/builds/artifacts?sort=id&page=2&page_size=100"

	check := func(name string, breakage func(*recordedResponse)) {
		replay(t, "admin", func(t *testing.T, m *migration) {
			breakage(m.responses[secondPage])
			if result, err := m.importImages(true, "platform/builds"); result.Failed != 1 || result.Added > 0 {
				t.Errorf("with a page that is %s, the dry run = %+v, %v, want one failure", name, result, err)
			}
		})
	}

	for name, breakage := range breakages {
		check(name, breakage)
	}
	check("shifted by a deletion", func(r *recordedResponse) { r.Header["X-Total-Count"] = "119" })
}
