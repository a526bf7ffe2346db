package pattern

import (
	"slices"
	"strings"
	"testing"

	"github.com/vmihailenco/msgpack/v5"
)

// listOf parses a space-separated list of tag patterns.
func listOf(text string) TagList { return NewTagList(strings.Fields(text)...) }

func TestExclusionsAffectOnlyTheirOwnList(t *testing.T) {
	for _, test := range []struct {
		list TagList
		want bool
	}{
		{listOf("* !latest"), false},
		{listOf("!l* latest"), false},
		{listOf("!v* *"), true},
		{listOf("v* !v1"), false},
		{append(listOf("* !latest"), listOf("l*")...), true},
		{append(listOf("* !latest"), listOf("* !dev")...), true},
		{DecodeTagList([]string{"*", "!latest"}), true}, // Version 0.1.0 stored lists in this form.
		{NewTagList(DecodeTagList([]string{"*", "!latest"}).Terms()...), true},
	} {
		if got := test.list.Match("latest"); got != test.want {
			t.Errorf("%q matches latest = %t, want %t", test.list, got, test.want)
		}
	}
}

func TestCoversRespectsExclusions(t *testing.T) {
	for lists, want := range map[[2]string]bool{
		{"*", "* !latest"}: true, {"* !latest", "*"}: false,
		{"* !v1", "* !v*"}: true, {"* !v*", "* !v1"}: false,
		{"* !v1", "v2"}: true, {"* !v1", "v1"}: false, {"v* !v1", "* !v1"}: false,
	} {
		if got := listOf(lists[0]).Covers(listOf(lists[1])); got != want {
			t.Errorf("%q covers %q = %t, want %t", lists[0], lists[1], got, want)
		}
	}
}

func FuzzPackTags(f *testing.F) {
	for _, list := range []string{"* !latest", "!", `![a \`, "v*"} {
		f.Add(list)
	}
	f.Fuzz(func(t *testing.T, list string) {
		stored := listOf(list).stored()
		if got, want := DecodeTagList(stored).Terms(), strings.Fields(list); !slices.Equal(got, want) {
			t.Errorf("unpacked %q = %q, want %q", stored, got, want)
		}
		if listOf(list).HasExclusions() && CheckTagSyntax(stored[0]) == nil {
			t.Errorf("the packed tag list %q is a valid glob, want an invalid one so that older versions refuse it", stored[0])
		}
	})
}

// Released versions keep a list as plain strings. The nodes compare checksums of their states, so whatever such a
// version has encoded must come out of a TagList byte for byte.
func TestTagListKeepsItsStoredBytes(t *testing.T) {
	for _, stored := range [][]string{
		nil, {}, {""}, {"v*", "!old"}, {"!latest\n*\n\n[", "v*"}, {"\n\n["}, {"!!a\n!\n\n[\n\n["},
	} {
		want, err := msgpack.Marshal(struct{ Tags []string }{stored})
		if err != nil {
			t.Fatal(err)
		}

		var record struct{ Tags TagList }
		if err := msgpack.Unmarshal(want, &record); err != nil {
			t.Fatalf("decode %q: %v", stored, err)
		}
		if got, err := msgpack.Marshal(record); !slices.Equal(got, want) {
			t.Errorf("%q encoded again = %q, %v; want %q", stored, got, err, want)
		}
	}
}

func TestGlobThatImitatesAPackedGroupStaysInvalid(t *testing.T) {
	globs := DecodeTagList(NewTagList("*\n!latest" + packedSuffix).stored()).Globs()
	if !slices.ContainsFunc(globs, func(glob string) bool { return CheckTagSyntax(glob) != nil }) {
		t.Errorf("the stored globs = %q, want an invalid one among them", globs)
	}
}
