package fsm

import (
	"testing"

	"pier/internal/pattern"
	"pier/test/kit/golden"
)

func TestNamespaceResetKeepsItsFormat(t *testing.T) {
	golden.JSON[NamespaceReset](t, "document-namespace-reset")
}

func TestNamespaceResetBindsOnlyLaterOwnersAroundAndInside(t *testing.T) {
	reset := NamespaceReset{Namespace: "a/b/c", Continuing: []pattern.Namespace{"a"}}

	for owned, want := range map[pattern.Namespace]bool{
		"a": false, "a/b": true, "a/b/c": true, "a/b/c/d": true, "a/b/cd": false, "b": false,
	} {
		if got := reset.Binds(owned); got != want {
			t.Errorf("Binds(%q) = %t, want %t", owned, got, want)
		}
	}
}
