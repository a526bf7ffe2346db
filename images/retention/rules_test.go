package retention

import (
	"errors"
	"strings"
	"testing"
	"time"
	"unsafe"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// Each case checks the decision on the last tag. The image "used" is in use, an index lists the image "platform", and
// the image "damaged" can't be read.
func TestImagesThatAreNeededKeepTheirTags(t *testing.T) {
	rule := func(rule fsm.RetentionRule, tags string) fsm.Policy {
		rule.Tags = pattern.NewTagList(tags)
		return fsm.Policy{Retention: []fsm.RetentionRule{rule}, Immutable: pattern.NewTagList("fixed")}
	}
	last := fsm.RetentionRule{KeepLast: 1}
	aliases := fsm.RetentionRule{KeepLast: 1, KeepAliases: true, KeepTags: pattern.NewTagList("prod")}
	versions := fsm.RetentionRule{KeepVersions: 1, KeepAliases: true}
	byName := fsm.RetentionRule{KeepTags: pattern.NewTagList("prod")}

	for _, test := range []struct {
		name         string
		policy       fsm.Policy
		images, want string
	}{
		{"in use", rule(last, "*"), "new used", "keep: in use in production"},
		{"a platform", rule(aliases, "*"), "new platform", "keep: a platform of another image"},
		{"a platform, without aliases", rule(last, "*"), "new platform", "delete: not the newest image"},
		{"an alias of a kept name", rule(aliases, "*"), "new prod=old", "keep: the same image as prod"},
		{"an alias of an immutable tag", rule(aliases, "*"), "new fixed=old", "keep: the same image as fixed"},
		{"an immutable tag, without aliases", rule(last, "*"), "new fixed=old", "delete: not the newest image"},
		{"no alias", rule(aliases, "*"), "new prod old", "delete: not the newest image"},
		{"an unselected alias is never deleted", rule(aliases, "pr-*"), "pr-2 pr-1=main", "keep: no rule selects it"},
		{
			"an unselected alias has a higher version", rule(versions, "v*"), "v2.0 3.0=v1.0",
			"keep: the same image as 3.0 (rule for v*)",
		},
		{
			"an unselected alias has the lowest kept version", rule(versions, "v*"), "v2.0 2.0=v1.0",
			"keep: the same image as 2.0 (rule for v*)",
		},
		{
			"an unselected alias has a lower version", rule(versions, "v*"), "v2.0 1.5=v1.0",
			"delete: not the highest version (rule for v*)",
		},
		{"unreadable, and of an unknown kind", rule(last, "*"), "new damaged", "keep: its manifest can't be read"},
		{"unreadable, but nothing is counted", rule(byName, "*"), "damaged", "delete: matches no pattern to keep"},
	} {
		repo := repositoryWith(test.images)
		repo.IsInIndex = func(d digest.Digest) bool { return d == "platform" }
		repo.UsedIn = func(tag Tag) string { return map[oci.Tag]string{"used": "production"}[tag.Tag] }
		repo.CategoryOf = func(d digest.Digest) (inspect.Category, error) {
			return inspect.Category{}, map[digest.Digest]error{"damaged": errors.New("damaged")}[d]
		}

		if got := lastVerdict(repo, test.policy); got != test.want {
			t.Errorf("%s: the decision on the last of %q = %q, want %q", test.name, test.images, got, test.want)
		}
	}
}

// A newer tag that a rule doesn't select gives its image a place, if the rule keeps aliases.
func TestAliasesCountAsPushesOfTheirImage(t *testing.T) {
	repo := repositoryWith("latest pr-2 pr-1")
	repo.Tags[0].Digest = "pr-1"

	for keepAliases, want := range map[bool]string{true: "latest pr-1", false: "latest pr-2"} {
		rule := fsm.RetentionRule{Tags: pattern.NewTagList("pr-*"), KeepLast: 1, KeepAliases: keepAliases}
		if got := strings.Join(keptTags(repo, fsm.Policy{Retention: []fsm.RetentionRule{rule}}), " "); got != want {
			t.Errorf("the rule %+v keeps %s, want %s", rule, got, want)
		}
	}
}

// Imported tags with the same date have no known order, so they share a place. Pushes do have an order.
func TestOnlyImportedTagsWithTheSameDateShareAPlace(t *testing.T) {
	now := time.Date(2025, time.March, 1, 0, 0, 0, 0, time.UTC)
	earlier, earliest := now.Add(-time.Hour), now.Add(-time.Hour-time.Millisecond)

	for _, test := range []struct {
		name          string
		first, second time.Time
		want          string
	}{
		{"imported with one date", earlier, earlier, "keep: imported with the same date as the newest image"},
		{"imported with two dates", earlier, earliest, "delete: not the newest image"},
		{"pushed at the same time", now, now, "delete: not the newest image"},
	} {
		repo := repositoryOf(
			NewTag(fsm.TagInfo{Tag: "a", Digest: "a", Time: now, Pushed: test.first}),
			NewTag(fsm.TagInfo{Tag: "b", Digest: "b", Time: now, Pushed: test.second}),
		)

		if got := lastVerdict(repo, fsm.Policy{KeepLast: 1}); got != test.want {
			t.Errorf("%s: the decision on the second tag = %q, want %q", test.name, got, test.want)
		}
	}
}

// Each manifest takes a read of the state, which adds up in a large repository.
func TestManifestsAreReadOnlyForRulesThatCountImages(t *testing.T) {
	repo := repositoryWith("2.0 1.0")
	repo.CategoryOf = func(d digest.Digest) (inspect.Category, error) {
		t.Errorf("--keep-used reads the manifest of %s, want no reads", d)
		return inspect.Category{}, nil
	}

	Decide(repo, fsm.Policy{KeepUsed: 24})
}

func TestOnlyCountedImagesHoldAPlace(t *testing.T) {
	policy := fsm.Policy{KeepLast: 1, Retention: []fsm.RetentionRule{{Tags: pattern.NewTagList("v*"), KeepVersions: 1}}}
	repo := repositoryWith("main v2.0 v1.0 0.9")

	for i, decision := range Decide(repo, policy) {
		if want := i < 2; decision.HoldsPlace != want {
			t.Errorf("%s holds a place: %t, want %t", repo.Tags[i].Tag, decision.HoldsPlace, want)
		}
	}
}

func TestEqualReasonsShareTheirMemory(t *testing.T) {
	decisions := Decide(repositoryWith("c b a"), fsm.Policy{KeepLast: 1})

	if unsafe.StringData(decisions[1].Reason) != unsafe.StringData(decisions[2].Reason) {
		t.Errorf("the reasons %q and %q are separate strings, want one", decisions[1].Reason, decisions[2].Reason)
	}
}
