package pattern

import (
	"strings"
	"testing"
)

func TestPatternsThatMatchNoTagAreRefused(t *testing.T) {
	for text := range strings.FieldsSeq(`* ? v* *-rc *.* v[0-9]* [^a]* 1\.2 [\]a] _x`) {
		if err := CheckTag(text); err != nil {
			t.Error(err)
		}
	}

	for text, advice := range map[string]string{
		"^v.*$": "regular expression", `v\d+`: "regular expression", ".*": "regular expression",
		"{v,r}*": "separate pattern", "!pr-*": "negated", "app:v*": "leave out the repository",
		"-rc*": "doesn't begin", "v[#%]": "letters", strings.Repeat("?", 129): "128",
	} {
		if err := CheckTag(text); err == nil || !strings.Contains(err.Error(), advice) {
			t.Errorf("CheckTag(%s) = %v, want advice with %q", text, err, advice)
		}
		if err := CheckTagSyntax(text); err != nil {
			t.Errorf("CheckTagSyntax(%s) = %v, want nil because the replicated state must still accept the pattern", text, err)
		}
	}
}

func TestGlobsThatLookLikeRegularExpressionsGetAWarning(t *testing.T) {
	for text, glob := range map[string]string{"v.*": "v*", "release-.*": "release-*", "v.*-rc.*": "v*-rc*"} {
		if warning := TagWarning(text); !strings.HasSuffix(warning, "did you mean "+glob+"?") {
			t.Errorf("TagWarning(%s) = %q, want the suggestion %s", text, warning, glob)
		}
	}

	for text := range strings.FieldsSeq(`v* 1.* v1.* v*.* v[0-9].* *-rc.* v[.]*`) {
		if warning := TagWarning(text); warning != "" {
			t.Errorf("TagWarning(%s) = %q, want no warning", text, warning)
		}
	}
}
