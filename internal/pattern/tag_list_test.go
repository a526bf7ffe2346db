package pattern

import (
	"slices"
	"strings"
	"testing"
)

// packed returns the stored form of a space-separated list of tag patterns.
func packed(list string) []string { return PackTags(strings.Fields(list)) }

func TestExclusionsAffectOnlyTheirOwnList(t *testing.T) {
	for _, test := range []struct {
		stored []string
		want   bool
	}{
		{packed("* !latest"), false},
		{packed("!l* latest"), false},
		{packed("!v* *"), true},
		{packed("v* !v1"), false},
		{append(packed("* !latest"), "l*"), true},
		{append(packed("* !latest"), packed("* !dev")...), true},
		{[]string{"*", "!latest"}, true}, // Version 0.1.0 stored lists in this form.
		{PackTags(UnpackTags("*", "!latest")), true},
	} {
		if got := MatchTag("latest", test.stored...); got != test.want {
			t.Errorf("MatchTag(latest, %q) = %t, want %t", test.stored, got, test.want)
		}
	}
}

func TestCoversAllRespectsExclusions(t *testing.T) {
	for lists, want := range map[[2]string]bool{
		{"*", "* !latest"}: true, {"* !latest", "*"}: false,
		{"* !v1", "* !v*"}: true, {"* !v*", "* !v1"}: false,
		{"* !v1", "v2"}: true, {"* !v1", "v1"}: false, {"v* !v1", "* !v1"}: false,
	} {
		if got := CoversAll(packed(lists[0]), packed(lists[1])); got != want {
			t.Errorf("%q covers %q = %t, want %t", lists[0], lists[1], got, want)
		}
	}
}

func FuzzPackTags(f *testing.F) {
	for _, list := range []string{"* !latest", "!", `![a \`, "v*"} {
		f.Add(list)
	}
	f.Fuzz(func(t *testing.T, list string) {
		stored := packed(list)
		if got, want := UnpackTags(stored...), strings.Fields(list); !slices.Equal(got, want) {
			t.Errorf("unpacked %q = %q, want %q", stored, got, want)
		}
		if slices.ContainsFunc(stored, IsPacked) && CheckTagSyntax(stored[0]) == nil {
			t.Errorf("the packed tag list %q is a valid glob, want an invalid one so that older versions refuse it", stored[0])
		}
	})
}
