package pattern

import (
	"strings"
	"testing"
)

func TestPatternsMatchRepositoryNames(t *testing.T) {
	for _, test := range []struct{ pattern, matches, others string }{
		{"team/app", "team/app", "team team/apps team/app/x"},
		{"team/*", "team/app", "team team/a/b"},
		{"team/**", "team/app team/a/b", "team teams/app"},
		{"team-*/**", "team-a/app team-b/x/y", "team-a team/app"},
		{"team**", "team teams team/app teams/a/b", "tea x/team"},
		{"*/a**", "x/a x/ab/c", "a x/b/a"},
		{"**", "a a/b/c", ""},
		{"**/app", "app a/app app/app a/b/app", "app/x xapp"},
		{"**/a/b", "a/a/b a/b/a/b", "a/b/a"},
		{"a/**/b/**", "a/b/c a/x/b/y/z a/b/b", "a/b a/x/b"},
		{strings.Repeat("**/a/", 50) + "b", strings.Repeat("a/", 120) + "b", strings.Repeat("a/", 120) + "c"},
	} {
		p, err := Parse(test.pattern)
		if err != nil {
			t.Fatal(err)
		}

		for name := range strings.FieldsSeq(test.matches) {
			if !p.Match(name) || !strings.HasPrefix(name, p.Prefix()) {
				t.Errorf("the pattern %s or its prefix %q didn't match %s, want both to match", p, p.Prefix(), name)
			}
		}

		for name := range strings.FieldsSeq(test.others) {
			if p.Match(name) {
				t.Errorf("the pattern %s matches %s, want no match", p, name)
			}
		}
	}
}

func TestParseRefusesInvalidPatterns(t *testing.T) {
	tooLong := strings.Repeat("x", maxLength+1)

	for _, text := range []string{"", "/a", "a/", "a//b", "**/**", "a**/b", "a**b", "aBc", "a?b", "a:1", tooLong} {
		if _, err := Parse(text); err == nil {
			t.Errorf("Parse accepts %q, want an error", text)
		}
	}

	if _, err := ParseStrict("team**"); err == nil {
		t.Error("ParseStrict accepts team**, want an error")
	}
}

func TestTagPatternsAreValidatedAndMatched(t *testing.T) {
	if CheckTag("") == nil || CheckTag("v[") == nil {
		t.Error("CheckTag accepts the empty pattern or v[, want an error for both")
	}

	if !MatchTag("1.2", "v*", "1.[0-9]") || MatchTag("1.22", "v*", "1.[0-9]") || MatchTag("1.2") {
		t.Error("MatchTag is wrong: want 1.[0-9] to match 1.2 but not 1.22, and an empty list to match nothing")
	}
}
