package fsm

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"

	"pier/internal/oci"
)

// A tag lookup must read only the keys that can match its pattern. The page limit counts the keys that are read, so the
// test sets it to the number of matches and expects a single page.
func TestTagLookupsReadOnlyWhatCanMatch(t *testing.T) {
	for _, size := range []int{3, 30} {
		s := open(t, filepath.Join(t.TempDir(), "s"))
		tags := []oci.Tag{"v", "w1", "w2"}
		for i := range size {
			tags = append(tags, oci.Tag(fmt.Sprint("v", i)))
		}
		d := push(t, s, "a", []int{1}, "", tags...)
		keysRead := map[string]int{"v": 1, "w*": 2, "w[12]": 2, "w": 0}

		for glob, want := range keysRead {
			found, next, err := s.MatchingTags("a", glob, "", want)
			if err != nil || len(found) != want || next != "" {
				t.Errorf("tags matching %s = %v, next %q, %v; want %d on a single page", glob, found, next, err, want)
			}
		}

		for _, tag := range tags {
			must(t, s, DeleteTags{Repo: "a", Tags: []TagAt{{Tag: tag}}})
		}
		for glob, want := range keysRead {
			found, next, err := s.TrashedTags("a", glob, "", want)
			if err != nil || len(found) != want || next != "" {
				t.Errorf("deleted tags matching %s = %v, next %q, %v; want %d on a single page", glob, found, next, err, want)
			}
		}

		found, err := s.TrashedImages("a", ShortDigest{digits: d.Encoded()[:12]})
		if err != nil || len(found) != 1 || found[0].Tag != "v" {
			t.Errorf("deleted images with the short digest = %v, %v; want one with the tag v", found, err)
		}
	}
}

func TestTaggedImagesAppearUnderTheirFirstTag(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	push(t, s, "a", []int{1}, "", "a", "z")
	withReferrer := push(t, s, "a", []int{2}, "", "b")
	push(t, s, "a", []int{3}, withReferrer)
	withTag := push(t, s, "a", []int{4}, "", "c")
	push(t, s, "a", []int{5}, "", attachedTag(hashOf(withTag), ".att"))

	for after, want := range map[string][]string{"": {"a false", "b true", "c true"}, "b": {"c true"}} {
		var got []string
		for found, err := range s.AllTaggedImages("a", after, func(tag oci.Tag) bool { return len(tag) == 1 }) {
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, fmt.Sprintf("%s %t", found.Tag, found.MayHaveAttachments))
		}

		if !slices.Equal(got, want) {
			t.Errorf("tagged images after %q = %q, want %q", after, got, want)
		}
	}
}
