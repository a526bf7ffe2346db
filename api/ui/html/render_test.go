package html

import (
	"cmp"
	"io/fs"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"pier/api/client"
	"pier/test/kit/tier"
)

// TestEveryTextHasKorean checks that every text in the templates and in this package has a Korean translation, and that
// no translation is unused.
func TestEveryTextHasKorean(t *testing.T) {
	used, korean := map[string]bool{}, loadKorean(t).Texts
	for _, name := range []string{ // Templates receive these texts as values, so the search below can't find them.
		"Command", "User", "Ports", "Directory", "Volumes", "Signature", "SBOM", "Attestation", "Other",
		"behind", "draining", "left", "not voting", "warning", "problem", "Wrong name or password.",
		"Users", "Robots", "Groups", "Public", "Providers", "Other accounts",
		"no grant allows it", "deleting also needs the pull permission",
		"there is no such user or robot", "the user or robot is disabled", "the robot has expired",
		"the user's provider was removed",
		"no grant allows it, or no such account can log in", "a grant from outside your namespace allows it",
		"outside its namespace, the robot can only pull",
		"just now", "%d min ago", "%d h ago", "%d days ago", "%d weeks ago", "%d months ago", "%d years ago",
		"%d days", "%d hours", "%s (except %s)",
		"not set", "critical", "high", "medium", "low", "unknown", "Source", "Commit", "Builder",
	} {
		used[name] = true
	}

	for _, text := range noticeTexts {
		used[text] = true
	}
	for _, rule := range new(client.Policy).Fields() {
		used[rule.Input.Label], used[cmp.Or(rule.Input.Hint, rule.Input.Label)] = true, true
	}
	for _, s := range sections {
		used[s.title] = true
		for _, to := range s.destinations {
			used[to.title] = true
		}
	}

	call := regexp.MustCompile(`\bt ("(?:[^"\\]|\\.)*")|\bcount .*? ("(?:[^"\\]|\\.)*") ("(?:[^"\\]|\\.)*")`)
	names, err := fs.Glob(files, "files/*.html")
	if err != nil || len(names) == 0 {
		t.Fatalf("listing the templates = %v, %v, want at least one file", names, err)
	}

	for _, name := range names {
		body, err := files.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}

		for _, found := range call.FindAllStringSubmatch(string(body), -1) {
			for _, quoted := range found[1:] {
				if text, err := strconv.Unquote(quoted); err == nil {
					used[text] = true
				}
			}
		}
	}

	verbs := func(s string) []string {
		found := regexp.MustCompile("%(\\[\\d\\])?[a-z]|`[a-z]+`").FindAllString(s, -1)
		for i, v := range found {
			if v[0] == '%' {
				found[i] = v[len(v)-1:]
			}
		}
		slices.Sort(found)
		return found
	}

	for text := range used {
		if korean[text] == "" {
			tier.Untranslated(t, "%q has no Korean translation", text)
		}
	}

	for _, text := range slices.Sorted(maps.Keys(korean)) {
		if !used[text] {
			t.Errorf("the text %q has a Korean translation, but no page uses it", text)
		}
		if !slices.Equal(verbs(text), verbs(korean[text])) {
			t.Errorf("%q and its translation %q have different placeholders", text, korean[text])
		}
	}
}

// The Content-Security-Policy forbids inline scripts, inline styles and external URLs, so templates must not use them.
func TestTemplatesHaveNoInlineCode(t *testing.T) {
	names, err := fs.Glob(files, "files/*.html")
	if err != nil {
		t.Fatal(err)
	}
	inline := regexp.MustCompile(`\sstyle=|\son[a-z]+=|<style|<script>|https?:`)
	for _, name := range names {
		body, err := files.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if found := inline.FindString(string(body)); found != "" {
			t.Errorf("the template %s contains %q, want no inline code or external URL", name, strings.TrimSpace(found))
		}
	}
}

// A visitor who takes a placeholder for a value leaves the field empty.
func TestNoPlaceholderLooksLikeAValue(t *testing.T) {
	names, err := fs.Glob(files, "files/*.html")
	if err != nil {
		t.Fatal(err)
	}

	placeholder := regexp.MustCompile(`placeholder="[^>]*|\| placeholder [^|}]*`)
	exampleOrLabel := regexp.MustCompile(`^(placeholder="\{\{|\| placeholder \()t "(e\.g\. %s"|optional"|[A-Z][a-z])`)
	for _, name := range names {
		body, err := files.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}

		for _, found := range placeholder.FindAllString(string(body), -1) {
			isPassedOn := name == "files/form.html" && strings.HasPrefix(found, `placeholder="{{.}}"`)
			if !isPassedOn && !exampleOrLabel.MatchString(found) {
				t.Errorf(`the template %s has %s, want a translated label or an example after "e.g."`, name, found)
			}
		}
	}
}
