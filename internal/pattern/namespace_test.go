package pattern

import "testing"

func TestParseNamespaceAcceptsOnlyValidNamespaces(t *testing.T) {
	for text, want := range map[string]Namespace{
		"team": "team", "team/**": "team", "a.b/c-d/**": "a.b/c-d",
		"": "", "**": "", "/**": "", "team/": "", "team/*": "", "te*/**": "", "Team": "", "a/../b": "", "a/**/**": "",
	} {
		got, err := ParseNamespace(text)
		if got != want || (err != nil) != (want == "") {
			t.Errorf("ParseNamespace(%q) = %q, %v, want %q, with an error only if that is empty", text, got, err, want)
		}
	}

	if _, ok := Pattern("team").Namespace(); ok {
		t.Error("Namespace of the single-repository pattern \"team\" reported a namespace, want none")
	}
}

func TestNamespaceContainsOnlyWhatIsInsideIt(t *testing.T) {
	const team Namespace = "team"

	for text, want := range map[string]bool{
		"team/app": true, "team/**": true, "team/*/x": true,
		"": false, "team": false, "team/": false, "teams/app": false, "team*/**": false, "**": false, "**/team/a": false,
	} {
		if got := team.Contains(text); got != want {
			t.Errorf("Contains(%q) = %t, want %t", text, got, want)
		}
	}

	for other, want := range map[Namespace]bool{"team": true, "team/web": true, "team-web": false, "": false} {
		if got := team.Includes(other); got != want {
			t.Errorf("Includes(%q) = %t, want %t", other, got, want)
		}
	}
}

func TestNamesMustStartWithTheirNamespace(t *testing.T) {
	for name, valid := range map[string]bool{"a-b-ci": true, "a-ci": false, "a-b": false, "ci": false} {
		if err := Namespace("a/b").CheckName(name); (err == nil) != valid {
			t.Errorf("CheckName(%q) = %v, want valid = %t", name, err, valid)
		}
	}
}
