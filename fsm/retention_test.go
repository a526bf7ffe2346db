package fsm

import (
	"path/filepath"
	"testing"
)

// A pulled tag counts as in use for a day longer than the retention policy says, because nodes may report pulls late.
// Otherwise the policy could delete an image that clients pull every hour.
func TestPulledTagsAreInUse(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	must(t, s, setPolicy(Policy{Pattern: "a", KeepUsed: 12}))
	d := push(t, s, "a", []int{1}, "", "latest")
	passHours(t, s, 5)
	must(t, s, Renew{Uses: []Use{{Repo: "a", Digest: d, Pull: true}}})

	for _, test := range []struct {
		hours int
		keeps bool
	}{{24, true}, {13, false}} {
		passHours(t, s, test.hours)
		_, rules, err := s.PoliciesOf("a")
		if err != nil {
			t.Fatal(err)
		}

		tags, _, err := s.TagsByTime("a", "", 1)
		if err != nil || len(tags) != 1 {
			t.Fatalf("tags = %v, %v; want one", tags, err)
		}
		if keeps := tags[0].Unused < rules.KeepUsed; keeps != test.keeps {
			t.Errorf("after %d more hours, the tag has been unused for %d hours; want it kept: %t",
				test.hours, tags[0].Unused, test.keeps)
		}
	}
}

// Pushing the same image to a tag again makes it the newest tag and resets its unused time, but adds no history entry.
func TestPushingAgainKeepsATag(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	push(t, s, "a", []int{1}, "", "again")
	push(t, s, "a", []int{2}, "", "other")
	before, err := s.History("a", "again", 10)
	if err != nil {
		t.Fatal(err)
	}

	passHours(t, s, 5)
	push(t, s, "a", []int{1}, "", "again")
	tags, _, err := s.TagsByTime("a", "", 10)
	if err != nil || len(tags) != 2 || tags[0].Tag != "again" || tags[0].Unused != 0 || tags[1].Unused != 4 {
		t.Errorf("tags = %+v, %v; want the re-pushed tag first and in use, and the other unused for 4 hours", tags, err)
	}
	if moves, err := s.History("a", "again", 10); err != nil || len(moves) != 1 || moves[0] != before[0] {
		t.Errorf("history of the re-pushed tag = %+v, %v; want it unchanged", moves, err)
	}

	if err := s.Check(); err != nil {
		t.Error(err)
	}
}
