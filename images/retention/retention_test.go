package retention

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/oci"
	"pier/internal/pattern"
)

func TestRetentionExplainsWhyItKeepsOrDeletesATag(t *testing.T) {
	tag := func(name string, image int, unused uint32) fsm.TagInfo {
		return fsm.TagInfo{
			Tag: oci.Tag(name), Move: fsm.Move{Digest: digest.FromString(fmt.Sprint(image))}, Unused: 24 * unused,
		}
	}
	keep := withoutCaches(fsm.Policy{
		KeepLast: 2, KeepUsed: 30 * 24, KeepTags: pattern.NewTagList("release-*"), Immutable: pattern.NewTagList("v*"),
	}, nil)
	for _, test := range []struct {
		fsm.TagInfo
		keeps bool
		why   string
	}{
		{tag("latest", 1, 40), true, "one of the 2 newest images"},
		{tag("1.2", 1, 40), true, "one of the 2 newest images"},
		{tag("sha256-"+digest.FromString("9").Encoded(), 9, 41), true, "deleted only with the image that it is attached to"},
		{tag("1.1", 2, 50), true, "one of the 2 newest images"},
		{tag("release-1", 3, 60), true, "matches release-*"},
		{tag("v1", 6, 60), true, "immutable"},
		{tag("pr-1", 4, 3), true, "used 3 days ago"},
		{tag("pr-2", 5, 61), false, "not one of the 2 newest images, and not used for 61 days"},
		{tag("old", 1, 99), true, "one of the 2 newest images"},
	} {
		if keeps, why := keep.Keeps(test.TagInfo); keeps != test.keeps || why != test.why {
			t.Errorf("Keeps(%s) = %t, %q, want %t, %q", test.Tag, keeps, why, test.keeps, test.why)
		}
	}
	for why, p := range map[string]fsm.Policy{
		"not the newest image":       {KeepLast: 1},
		"not used for 40 days":       {KeepUsed: 30 * 24},
		"matches no pattern to keep": {KeepTags: pattern.NewTagList("release-*")},
	} {
		rules := withoutCaches(p, nil)
		rules.Keeps(tag("latest", 1, 40))
		if keeps, got := rules.Keeps(tag("pr-1", 2, 40)); keeps || got != why {
			t.Errorf("Keeps(pr-1) = %t, %q, want false, %q", keeps, got, why)
		}
	}
	if keeps, _ := withoutCaches(fsm.Policy{}, nil).Keeps(tag("x", 1, 9999)); !keeps {
		t.Error("an empty policy deletes a tag, want it kept")
	}
}

// Each case checks which version tags a retention policy keeps. Its tags are listed with the newest image first, and
// "=" joins tags that point to the same image.
func TestRetentionKeepsTheVersionsThatThePolicySelects(t *testing.T) {
	for _, test := range []struct {
		policy                  fsm.Policy
		images, kept, inversion string
	}{
		{fsm.Policy{KeepLast: 3}, "1.9 1.8 1.7 1.12 1.11 1.10", "1.9 1.8 1.7", "1.12 1.9"},
		{fsm.Policy{KeepVersions: 3}, "1.9 1.8 1.7 1.12 1.11 1.10", "1.12 1.11 1.10", ""},
		{fsm.Policy{KeepVersions: 1, KeepLast: 1}, "main v9 v10=latest", "main v10 latest", ""},
		{fsm.Policy{KeepVersions: 2}, "2.0-rc2 2.0-rc1 1.9 1.8 1.8-rc1 1.7", "2.0-rc2 2.0-rc1 1.9 1.8", ""},
		{fsm.Policy{KeepVersions: 2}, "1.3.1=1.3=1 1.2.4=1.2 1.2.3", "1.3.1 1.3 1 1.2.4 1.2", ""},
		{fsm.Policy{KeepVersions: 2}, "1.3-alpine 1.3 1.2-alpine 1.2 1.1", "1.3-alpine 1.3 1.2-alpine 1.2", ""},
		{fsm.Policy{KeepVersions: 1}, "20261201 1234567 3f2a1bc 1.0", "1.0", ""},
		{fsm.Policy{KeepVersions: 2}, "2.0-next.1 1.5-pr.12 1.4 1.3 1.2-pr.1 1.2", "2.0-next.1 1.5-pr.12 1.4 1.3", ""},
		{fsm.Policy{KeepVersions: 2}, "3.0-x 2.0-x 1.4-alpine3.20 1.0-x", "3.0-x 2.0-x 1.4-alpine3.20", ""},
		{fsm.Policy{KeepVersions: 1}, "2.0-alpine-fix 1.0", "2.0-alpine-fix 1.0", ""},
		{fsm.Policy{KeepVersions: 2}, "1.3-r1 1.2-r4 1.1-r1", "1.3-r1 1.2-r4", ""},
		{fsm.Policy{KeepVersions: 2}, "9 10 11", "10 11", ""},
		{fsm.Policy{KeepVersions: 5}, "0.0.1-rc1 main", "0.0.1-rc1", ""},
		{fsm.Policy{KeepLast: 1}, "1.2.3=1.2 1.2.2", "1.2.3 1.2", ""},
		{fsm.Policy{KeepLast: 1}, "1234567 1.2", "1234567", ""},
	} {
		tags := tagsOfImages(test.images)
		retention := withoutCaches(test.policy, tags)
		var kept []string
		for _, tag := range tags {
			if keeps, _ := retention.Keeps(fsm.TagInfo{Tag: tag.Tag, Move: fsm.Move{Digest: tag.Digest}}); keeps {
				kept = append(kept, string(tag.Tag))
			}
		}
		inversion := ""
		if higher, lower, found := retention.Inversion(); found {
			inversion = fmt.Sprint(higher, " ", lower)
		}
		if strings.Join(kept, " ") != test.kept || inversion != test.inversion {
			t.Errorf("%+v keeps %q of %q with the inversion %q, want %q and %q",
				test.policy, kept, test.images, inversion, test.kept, test.inversion)
		}
	}
}

// tagsOfImages returns the tags in a list such as "1.1=latest 1.0", in which = joins the tags of one image.
func tagsOfImages(images string) []fsm.TagAt {
	var tags []fsm.TagAt
	for image := range strings.FieldsSeq(images) {
		for name := range strings.SplitSeq(image, "=") {
			tags = append(tags, fsm.TagAt{Tag: oci.Tag(name), Digest: digest.FromString(image)})
		}
	}
	return tags
}

// Each case checks the reason that retention gives for keeping or deleting the first tag in the case's list.
func TestRetentionExplainsItsDecisionsOnPrereleases(t *testing.T) {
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
		retention := withoutCaches(fsm.Policy{KeepVersions: test.keepVersions}, tags)

		_, got := retention.Keeps(fsm.TagInfo{Tag: tags[0].Tag, Move: fsm.Move{Digest: tags[0].Digest}})
		if got != test.want {
			t.Errorf("keeping %d of %q: got the reason %q, want %q", test.keepVersions, test.images, got, test.want)
		}
	}
}

func oneOf[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

// keptTags returns the tags that a policy keeps. Each tag has its own image, and the newest comes first.
func keptTags(policy fsm.Policy, names []string) []string {
	var tags []fsm.TagAt
	for _, name := range names {
		tags = append(tags, fsm.TagAt{Tag: oci.Tag(name), Digest: digest.FromString(name)})
	}

	var kept []string
	retention := withoutCaches(policy, tags)
	for _, tag := range tags {
		if keep, _ := retention.Keeps(fsm.TagInfo{Tag: tag.Tag, Move: fsm.Move{Digest: tag.Digest}}); keep {
			kept = append(kept, string(tag.Tag))
		}
	}
	return kept
}

// Random policies with rules for different tag patterns must keep the same tags as a simple reference model. The model
// applies each rule separately to only the tags that the rule selects.
func TestScopedRetentionMatchesModel(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	tags := strings.Fields("pr-1 pr-2 pr-10 pr-11 main-1 main-2 prod v1.0 v1.1 v2.0 v3.0-next.1")

	for range 500 {
		random.Shuffle(len(tags), func(i, j int) { tags[i], tags[j] = tags[j], tags[i] })

		policy := fsm.Policy{KeepLast: oneOf(random, 0, 0, 2)}
		for range random.IntN(4) {
			policy.Retention = append(policy.Retention, fsm.RetentionRule{
				Tags:         pattern.NewTagList(strings.Fields(oneOf(random, "pr-*", "pr-1*", "v*", "v1.* main-*", "*1"))...),
				KeepLast:     oneOf(random, 1, 2),
				KeepVersions: oneOf(random, 0, 1),
			})
		}

		var selected, kept []string
		for _, rule := range policy.RetentionRules() {
			own := slices.DeleteFunc(slices.Clone(tags), func(tag string) bool { return !rule.Tags.Match(tag) })
			selected = append(selected, own...)
			alone := fsm.Policy{KeepLast: rule.KeepLast, KeepVersions: rule.KeepVersions}
			kept = append(kept, keptTags(alone, own)...)
		}

		want := slices.DeleteFunc(slices.Clone(tags), func(tag string) bool {
			return slices.Contains(selected, tag) && !slices.Contains(kept, tag)
		})
		if got := keptTags(policy, tags); !slices.Equal(got, want) {
			t.Fatalf("%+v keeps %v of %v, want %v", policy, got, tags, want)
		}
	}
}

func withoutCaches(policy fsm.Policy, tags []fsm.TagAt) *Evaluator {
	return newEvaluator(policy, tags, func(digest.Digest) (bool, error) { return false, nil })
}

func TestBuildCachesAreCountedSeparately(t *testing.T) {
	tags := []fsm.TagAt{
		{Tag: "new", Digest: "damaged"},
		{Tag: "4.0", Digest: "cache-2"},
		{Tag: "3.0", Digest: "cache-1"},
		{Tag: "2.0", Digest: "image-2"},
		{Tag: "1.0", Digest: "image-1"},
	}
	isCache := func(d digest.Digest) (bool, error) {
		if d == "damaged" {
			return false, &fsm.DamagedManifestError{}
		}
		return strings.HasPrefix(string(d), "cache"), nil
	}

	for _, rule := range []fsm.RetentionRule{{KeepLast: 1}, {KeepVersions: 1}, {KeepLast: 1, KeepAliases: true}} {
		rule.Tags = pattern.NewTagList("*")
		evaluator := newEvaluator(fsm.Policy{Retention: []fsm.RetentionRule{rule}}, tags, isCache)

		var kept []string
		for _, tag := range tags {
			if keeps, _ := evaluator.Keeps(fsm.TagInfo{Tag: tag.Tag, Move: fsm.Move{Digest: tag.Digest}}); keeps {
				kept = append(kept, string(tag.Tag))
			}
		}

		if got, want := strings.Join(kept, " "), "new 4.0 2.0"; got != want {
			t.Errorf("the rule %+v keeps %s, want %s", rule, got, want)
		}
		if higher, lower, found := evaluator.Inversion(); found {
			t.Errorf("the rule %+v warns that %s goes while %s stays, want no warning about a cache", rule, higher, lower)
		}
	}
}
