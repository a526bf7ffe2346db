package pattern

import (
	"slices"
	"testing"
)

func TestNarrowedPatternMatchesOnlyInsideTheNamespace(t *testing.T) {
	const namespace = Namespace("a/b")

	for _, p := range []Pattern{"**", "a/**", "a/b", "a/*", "*/*/c", "**/c", "a/**/c", "**/b/**", "c/**", "a/b/c"} {
		for _, name := range []string{"a", "a/b", "a/c", "a/b/c", "a/b/d", "a/b/d/c", "c/b/c"} {
			got := slices.ContainsFunc(namespace.Narrow(p), func(inside Pattern) bool { return inside.Match(name) })
			if want := p.Match(name) && namespace.Contains(name); got != want {
				t.Errorf("%s narrowed to %v matches %s = %t, want %t", p, namespace.Narrow(p), name, got, want)
			}
		}
	}
}
