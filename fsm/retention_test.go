package fsm

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
)

// Nodes may report pulls late. A policy must not delete an image that clients pull every hour.
func TestPulledTagsAreInUse(t *testing.T) {
	withEachSweep(t, testPulledTagsAreInUse)
}

func testPulledTagsAreInUse(t *testing.T, pass passFunc) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	must(t, s, PutPolicy{Policy: Policy{Pattern: "a", KeepUsed: 12}})
	d := push(t, s, "a", []int{1}, "", "latest")
	pass(t, s, 5)
	must(t, s, Renew{Uses: []Use{{Repo: "a", Digest: d, Pull: true}}})
	for _, test := range []struct {
		hours int
		keeps bool
	}{{24, true}, {13, false}} {
		pass(t, s, test.hours)
		_, rules, err := s.PoliciesOf("a")
		if err != nil {
			t.Fatal(err)
		}
		tags, _, err := s.TagsByTime("a", "", 1)
		if err != nil || len(tags) != 1 {
			t.Fatal(tags, err)
		}
		if keeps, why := newRetention(rules, nil).Keeps(tags[0]); keeps != test.keeps {
			t.Errorf("after %d more hours: %t, %s", test.hours, keeps, why)
		}
	}
}

// A tag that is pushed again with the same image is the newest one, and in use.
func TestPushingAgainKeepsATag(t *testing.T) {
	withEachSweep(t, testPushingAgainKeepsATag)
}

func testPushingAgainKeepsATag(t *testing.T, pass passFunc) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	push(t, s, "a", []int{1}, "", "again")
	push(t, s, "a", []int{2}, "", "other")
	before, err := s.History("a", "again", 10)
	if err != nil {
		t.Fatal(err)
	}
	pass(t, s, 5)
	push(t, s, "a", []int{1}, "", "again")
	tags, _, err := s.TagsByTime("a", "", 10)
	if err != nil || len(tags) != 2 || tags[0].Tag != "again" || tags[0].Unused != 0 || tags[1].Unused != 4 {
		t.Errorf("%+v, %v", tags, err)
	}
	if moves, err := s.History("a", "again", 10); err != nil || len(moves) != 1 || moves[0] != before[0] {
		t.Errorf("its history: %+v, %v", moves, err)
	}
	if err := s.Check(); err != nil {
		t.Error(err)
	}
}

// In each case, the newest image comes first, and = joins the tags of one image.
func TestRetentionOfVersions(t *testing.T) {
	for _, test := range []struct {
		policy                  Policy
		images, kept, inversion string
	}{
		{Policy{KeepLast: 3}, "1.9 1.8 1.7 1.12 1.11 1.10", "1.9 1.8 1.7", "1.12 1.9"},
		{Policy{KeepVersions: 3}, "1.9 1.8 1.7 1.12 1.11 1.10", "1.12 1.11 1.10", ""},
		{Policy{KeepVersions: 1, KeepLast: 1}, "main v9 v10=latest", "main v10 latest", ""},
		{Policy{KeepVersions: 2}, "2.0-rc2 2.0-rc1 1.9 1.8 1.8-rc1 1.7", "2.0-rc2 2.0-rc1 1.9 1.8", ""},
		{Policy{KeepVersions: 2}, "1.3.1=1.3=1 1.2.4=1.2 1.2.3", "1.3.1 1.3 1 1.2.4 1.2", ""},
		{Policy{KeepVersions: 2}, "1.3-alpine 1.3 1.2-alpine 1.2 1.1", "1.3-alpine 1.3 1.2-alpine 1.2", ""},
		{Policy{KeepVersions: 1}, "20261201 1234567 3f2a1bc 1.0", "1.0", ""},
		{Policy{KeepVersions: 2}, "2.0-next.1 1.5-pr.12 1.4 1.3 1.2-pr.1 1.2", "2.0-next.1 1.5-pr.12 1.4 1.3", ""},
		{Policy{KeepVersions: 2}, "3.0-x 2.0-x 1.4-alpine3.20 1.0-x", "3.0-x 2.0-x 1.4-alpine3.20", ""},
		{Policy{KeepVersions: 1}, "2.0-alpine-fix 1.0", "2.0-alpine-fix 1.0", ""},
		{Policy{KeepVersions: 2}, "1.3-r1 1.2-r4 1.1-r1", "1.3-r1 1.2-r4", ""},
		{Policy{KeepVersions: 2}, "9 10 11", "10 11", ""},
		{Policy{KeepVersions: 5}, "0.0.1-rc1 main", "0.0.1-rc1", ""},
		{Policy{KeepLast: 1}, "1.2.3=1.2 1.2.2", "1.2.3 1.2", ""},
		{Policy{KeepLast: 1}, "1234567 1.2", "1234567", ""},
	} {
		tags := tagsOfImages(test.images)
		retention := newRetention(test.policy, tags)
		var kept []string
		for _, tag := range tags {
			if keeps, _ := retention.Keeps(TagInfo{Tag: tag.Tag, Move: Move{Digest: tag.Digest}}); keeps {
				kept = append(kept, string(tag.Tag))
			}
		}
		inversion := ""
		if higher, lower, found := retention.Inversion(); found {
			inversion = fmt.Sprint(higher, " ", lower)
		}
		if strings.Join(kept, " ") != test.kept || inversion != test.inversion {
			t.Errorf("%+v keeps %q of %q, with the inversion %q", test.policy, kept, test.images, inversion)
		}
	}
}

// tagsOfImages returns the tags in a list such as "1.1=latest 1.0", in which = joins the tags of one image.
func tagsOfImages(images string) []TagAt {
	var tags []TagAt
	for image := range strings.FieldsSeq(images) {
		for name := range strings.SplitSeq(image, "=") {
			tags = append(tags, TagAt{Tag: oci.Tag(name), Digest: digest.FromString(image)})
		}
	}
	return tags
}

// Each case checks the reason for the first tag.
func TestReasonsForPrereleases(t *testing.T) {
	for _, test := range []struct {
		keepVersions int
		images, want string
	}{
		{2, "2.0-rc1 1.4 1.3", "a pre-release with fewer than 2 higher releases"},
		{2, "1.4-rc1 1.4 1.3", "a pre-release with fewer than 2 higher releases"},
		{2, "edge=2.0-rc1 1.4 1.3", "a pre-release with fewer than 2 higher releases"},
		{2, "1.3-rc1 1.4 1.3", "not one of the 2 highest versions"},
		{2, "1.4=2.0-rc1=1.4-rc1 1.3", "one of the 2 highest versions"},
		{1, "2.0-rc1 1.4", "a pre-release with no higher release"},
	} {
		tags := tagsOfImages(test.images)
		retention := newRetention(Policy{KeepVersions: test.keepVersions}, tags)

		_, got := retention.Keeps(TagInfo{Tag: tags[0].Tag, Move: Move{Digest: tags[0].Digest}})
		if got != test.want {
			t.Errorf("keeping %d of %q: got the reason %q, want %q", test.keepVersions, test.images, got, test.want)
		}
	}
}
