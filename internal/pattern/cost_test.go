package pattern

import (
	"path"
	"slices"
	"strings"
	"testing"
)

func TestCheckCostRefusesExpensivePatterns(t *testing.T) {
	honest := []string{"v[0-9]*.[0-9]*.[0-9]*", "*-SNAPSHOT", "*-rc*", "*.*.*", "team/*/cache"}
	honest = append(honest, slices.Repeat([]string{"release-candidate-*"}, 90)...)
	if err := CheckCost(honest...); err != nil {
		t.Error(err)
	}

	for _, costly := range [][]string{
		{"*" + strings.Repeat("?", 65)},
		slices.Repeat([]string{"*z"}, 65),
		slices.Repeat([]string{strings.Repeat("a", 100)}, 21),
	} {
		if CheckCost(costly...) == nil {
			t.Errorf("%d patterns like %s are accepted, want them refused as too expensive", len(costly), costly[0])
		}
	}
}

func FuzzMatchSegment(f *testing.F) {
	for _, glob := range []string{"", "*", "a**", "a*a", "*ab*b", "a*b*c"} {
		for _, segment := range []string{"", "a", "aa", "ab", "abb", "acbc"} {
			f.Add(glob, segment)
		}
	}

	f.Fuzz(func(t *testing.T, glob, segment string) {
		if strings.ContainsAny(glob+segment, `?[\/`) {
			return
		}

		if want, _ := path.Match(glob, segment); MatchSegment(glob, segment) != want {
			t.Errorf("MatchSegment(%q, %q) = %t, want %t like path.Match", glob, segment, !want, want)
		}
	})
}
