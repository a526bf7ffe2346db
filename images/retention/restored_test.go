package retention

import (
	"strings"
	"testing"

	"pier/fsm"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// withRestored is like repositoryWith, for a repository in which some tags were restored the given hours ago.
func withRestored(images string, hours uint32, restored ...oci.Tag) Repository {
	repo := repositoryWith(images)
	for _, name := range restored {
		for i, tag := range repo.Tags {
			if tag.Tag == name {
				info := fsm.TagInfo{Tag: name, Digest: tag.Digest, Rank: string(tag.Rank[:])}
				info.IsRestored, info.SinceRestore = true, hours
				repo.Tags[i] = NewTag(info)
			}
		}
	}
	return repo
}

func TestRestoredTagSurvivesForTheUndoPeriodAndDisplacesNone(t *testing.T) {
	for _, test := range []struct {
		policy   fsm.Policy
		restored oci.Tag
		hours    uint32
		want     string
	}{
		{fsm.Policy{KeepLast: 1}, "1.0", 0, "3.0 1.0"},
		{fsm.Policy{KeepLast: 1}, "1.0", fsm.DefaultUndo - 1, "3.0 1.0"},
		{fsm.Policy{KeepLast: 1}, "1.0", fsm.DefaultUndo, "3.0"},
		{fsm.Policy{KeepLast: 1, Undo: 2}, "1.0", 1, "3.0 1.0"},
		{fsm.Policy{KeepLast: 1, Undo: 2}, "1.0", 2, "3.0"},
		{fsm.Policy{KeepTags: pattern.NewTagList("none")}, "1.0", 0, "1.0"},

		{fsm.Policy{KeepLast: 1}, "3.0", 0, "3.0 2.0"},
		{fsm.Policy{KeepLast: 1}, "3.0", fsm.DefaultUndo, "3.0"},
		{fsm.Policy{KeepVersions: 1}, "3.0", 0, "3.0 2.0"},
		{fsm.Policy{KeepVersions: 1}, "3.0", fsm.DefaultUndo, "3.0"},
	} {
		repo := withRestored("3.0 2.0 1.0", test.hours, test.restored)
		if got := strings.Join(keptTags(repo, test.policy), " "); got != test.want {
			t.Errorf("%d hours after the restore of %s, %+v keeps %s, want %s",
				test.hours, test.restored, test.policy, got, test.want)
		}
	}
}

// Each case checks the decision on the last tag.
func TestReasonsNameTheRestore(t *testing.T) {
	for images, want := range map[string]string{
		"new a":     "keep: restored or rolled back within the undo period",
		"new b=a=c": "keep: the same image as the restored tag b",
		"a=c":       "keep: the newest image",
		"new a c":   "delete: not the newest image",
	} {
		if got := lastVerdict(withRestored(images, 0, "a", "b"), fsm.Policy{KeepLast: 1}); got != want {
			t.Errorf("the decision on the last of %q = %q, want %q", images, got, want)
		}
	}
}

func TestRestoredVersionIsNoInversion(t *testing.T) {
	repo := withRestored("3.0 2.0 1.0=1.0.0", 0, "1.0")

	if higher, lower, found := FindInversion(repo, Decide(repo, fsm.Policy{KeepLast: 1})); found {
		t.Errorf("the preview warns that %s goes while %s stays, want no warning about a restored tag", higher, lower)
	}
}
