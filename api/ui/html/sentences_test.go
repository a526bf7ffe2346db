package html

import (
	"html/template"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"pier/test/kit/tier"
)

// Every admin API call that changes something needs a sentence that describes it on the Activity page.
func TestEveryChangingCallHasAnActivitySentence(t *testing.T) {
	names, _ := filepath.Glob("../../client/*.go")
	declaration, found := regexp.MustCompile(`= Call\[[^{]*\{\s*Path: "([^"]+)"([^}]*)\}`), 0
	for _, name := range names {
		source, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range declaration.FindAllStringSubmatch(string(source), -1) {
			if found++; !strings.Contains(m[2], "Read: true") && predicates[m[1]].verb == "" {
				t.Errorf("the admin call %s has no entry in the predicates table", m[1])
			}
		}
	}
	if found < 40 {
		t.Errorf("found %d admin calls in api/client, want at least 40", found)
	}

	translations := loadKorean(t).Predicates
	for key := range translations {
		if _, isUsed := predicates[key]; !isUsed {
			t.Errorf("ko.json has the predicate %s, want only those that the code has", key)
		}
	}

	values := regexp.MustCompile("`[a-z1-3]+`")
	for key, p := range predicates {
		if translations[key] == "" {
			tier.Untranslated(t, "the predicate %s has no Korean translation", key)
			continue
		}

		english, korean := strings.Split(p.object, "|"), strings.Split(translations[key], "|")
		if len(english) != len(korean) {
			t.Fatalf("the predicate %s has a different number of alternatives in Korean than in English", key)
		}
		for i := range english {
			rest := korean[i]
			for _, v := range values.FindAllString(english[i], -1) {
				rest = strings.Replace(rest, v, "", 1)
			}
			if strings.Contains(rest, "`") || strings.Count(english[i], "`") != strings.Count(korean[i], "`") {
				t.Errorf("%q and its translation %q have different placeholders", english[i], korean[i])
			}
		}
	}
}

func TestAuditEventsAreRenderedAsSentences(t *testing.T) {
	rd, err := New()
	if err != nil {
		t.Fatal(err)
	}

	say := func(language string, e Event) string {
		var out strings.Builder
		if err := template.Must(rd.templates[language]()).ExecuteTemplate(&out, "sentence", e); err != nil {
			t.Fatal(err)
		}
		return strings.ReplaceAll(regexp.MustCompile(`<[^>]*>`).ReplaceAllString(out.String(), ""), "&#39;", "'")
	}

	const call, d = "POST /api/v1", "sha256:0123456789abcdef"
	for want, e := range map[string]Event{
		"bob could not change an account (2 times)":  {Action: call + "/access/change", Status: 403, Times: 2},
		"bob disabled the account eve":               {Action: call + "/access/change", Target: "eve disabled=true"},
		"bob changed the groups of eve (groups=a,b)": {Action: call + "/access/change", Target: "eve groups=a,b"},
		"bob renamed a to b":                         {Action: call + "/repository/rename", Repository: "a", Target: "a b"},
		"bob could not rename the repository a":      {Action: call + "/repository/rename", Repository: "a", Status: 403},
		"bob deleted the repository a":               {Action: call + "/repository/delete", Repository: "a", Target: "a"},
		"bob emptied the trash":                      {Action: call + "/collection/now", Target: " trash"},
		"bob emptied the trash of a":                 {Action: call + "/collection/now", Repository: "a", Target: "a trash"},
		"bob removed all unused images":              {Action: call + "/collection/now"},
		"bob restored a@0123456789ab":                {Action: call + "/tag/set", Repository: "a", Digest: d},
		"bob could not purge an image of a":          {Action: call + "/images/purge", Repository: "a", Status: 403},
		"bob changed the policy for a (keep-last 3)": {Action: call + "/policy/set", Target: "a (keep-last 3)"},
		"bob stopped draining the node fir":          {Action: call + "/cluster/drain", Target: "fir end"},
		"bob made another node the leader":           {Action: call + "/cluster/transfer"},
		"bob could not log in as eve":                {Action: "GET token", Target: "eve", Status: 401},
		"bob could not log in":                       {Action: "PUT manifest", Repository: "a", Status: 401},
		"bob could not push to a":                    {Action: "POST uploads", Repository: "a", Status: 403},
		"bob could not pull from a":                  {Action: "GET tags", Repository: "a", Status: 403},
		"bob could not list the repositories":        {Action: "GET catalog", Status: 403},
		"bob could not call GET /api/v1/access":      {Action: "GET /api/v1/access", Status: 403},
		"A retention policy deleted a:1, 2":          {Action: "DELETE retention", Repository: "a", Tags: []string{"1", "2"}},
	} {
		if e.Who = "bob"; say("en", e) != want {
			t.Errorf("the English sentence = %q, want %q", say("en", e), want)
		}
	}

	refused := Event{Who: "bob", Action: call + "/access/change", Status: 403, Times: 2}
	if got := say("ko", refused); got != "bob 님이 계정을 변경하지 못했습니다 (2회)" {
		t.Errorf("the Korean sentence = %q, want it to say that bob twice failed to change an account", got)
	}

	// A sentence must be complete even if fields of its audit event are empty.
	for key := range predicates {
		for _, e := range []Event{{}, {Status: 403}, {Repository: "a"}, {Target: " "}, {Target: "a b c d"}} {
			if e.Who, e.Node, e.Action = "bob", "fir", key; key[0] == '/' {
				e.Action = call + key
			}
			for _, got := range []string{say("en", e), say("ko", e)} {
				if strings.Contains(got, "  ") || strings.Contains(got, "`") || strings.HasSuffix(got, " ") {
					t.Errorf("the sentence for %+v = %q, want no gaps or unfilled placeholders", e, got)
				}
			}
		}
	}
}
