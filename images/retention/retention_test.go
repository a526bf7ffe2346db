package retention

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/oci"
	"pier/internal/pattern"
)

func TestRetentionExplainsWhyItKeepsOrDeletesATag(t *testing.T) {
	tag := func(name string, image int, unused uint32) Tag {
		return Tag{Tag: oci.Tag(name), Digest: digest.FromString(fmt.Sprint(image)), Unused: 24 * unused}
	}
	policy := fsm.Policy{
		KeepLast: 2, KeepUsed: 30 * 24, KeepTags: pattern.NewTagList("release-*"), Immutable: pattern.NewTagList("v*"),
	}

	tests := []struct {
		tag   Tag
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
	}

	var tags []Tag
	for _, test := range tests {
		tags = append(tags, test.tag)
	}

	for i, got := range Decide(repositoryOf(tags...), policy) {
		if want := tests[i]; got.Keep != want.keeps || got.Reason != want.why {
			t.Errorf("the decision on %s = %+v, want %t, %q", want.tag.Tag, got, want.keeps, want.why)
		}
	}

	for why, p := range map[string]fsm.Policy{
		"not the newest image":       {KeepLast: 1},
		"not used for 40 days":       {KeepUsed: 30 * 24},
		"matches no pattern to keep": {KeepTags: pattern.NewTagList("release-*")},
	} {
		if got := Decide(repositoryOf(tag("latest", 1, 40), tag("pr-1", 2, 40)), p)[1]; got.Keep || got.Reason != why {
			t.Errorf("the decision on pr-1 = %+v, want a deletion because %q", got, why)
		}
	}

	if !Decide(repositoryOf(tag("x", 1, 9999)), fsm.Policy{})[0].Keep {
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
		{fsm.Policy{KeepLast: 1}, "1.2-alpine 1.2", "1.2-alpine", ""},
		{fsm.Policy{KeepLast: 3}, "v1.0 1.0.0 1.0 2.0", "v1.0 1.0.0 1.0", "2.0 1.0"},
	} {
		repo := repositoryWith(test.images)
		kept := keptTags(repo, test.policy)

		inversion := ""
		if higher, lower, found := FindInversion(repo, Decide(repo, test.policy)); found {
			inversion = fmt.Sprint(higher, " ", lower)
		}
		if strings.Join(kept, " ") != test.kept || inversion != test.inversion {
			t.Errorf("%+v keeps %q of %q with the inversion %q, want %q and %q",
				test.policy, kept, test.images, inversion, test.kept, test.inversion)
		}
	}
}

// repositoryOf returns a repository that has only images, and no indexes. Its tags are given with the newest first.
func repositoryOf(tags ...Tag) Repository {
	for i := range tags {
		copy(tags[i].Rank[:], fmt.Sprintf("%08d", i))
	}

	return Repository{
		Tags:       tags,
		CategoryOf: func(digest.Digest) (inspect.Category, error) { return inspect.Category{}, nil },
		IsInIndex:  func(digest.Digest) bool { return false },
		UsedIn:     func(Tag) string { return "" },
	}
}

// repositoryWith is like repositoryOf, for a list such as "1.1=latest 1.0", in which = joins the tags of one image. An
// image's digest is its entry in the list.
func repositoryWith(images string) Repository {
	var tags []Tag
	for image := range strings.FieldsSeq(images) {
		for name := range strings.SplitSeq(image, "=") {
			tags = append(tags, Tag{Tag: oci.Tag(name), Digest: digest.Digest(image)})
		}
	}
	return repositoryOf(tags...)
}

func keptTags(repo Repository, policy fsm.Policy) []string {
	var kept []string
	for i, decision := range Decide(repo, policy) {
		if decision.Keep {
			kept = append(kept, string(repo.Tags[i].Tag))
		}
	}
	return kept
}

func TestDecisionsDoNotDependOnTheOrderOfTheTags(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 4))
	repo := repositoryWith("pr-2=1.0.1 pr-1=v1=v1.0 2.0=latest 1.0=1.0.0 3.0-rc1 0.9 main")
	policy := fsm.Policy{KeepVersions: 2, Immutable: pattern.NewTagList("v*"), Retention: []fsm.RetentionRule{
		{Tags: pattern.NewTagList("pr-*"), KeepLast: 1, KeepAliases: true},
	}}

	decide := func() map[oci.Tag]Decision {
		byTag := make(map[oci.Tag]Decision)
		for i, decision := range Decide(repo, policy) {
			byTag[repo.Tags[i].Tag] = decision
		}
		return byTag
	}

	want := decide()
	for range 50 {
		random.Shuffle(len(repo.Tags), func(i, j int) { repo.Tags[i], repo.Tags[j] = repo.Tags[j], repo.Tags[i] })
		if got := decide(); !maps.Equal(got, want) {
			t.Fatalf("the decisions for the order %v = %v, want %v", repo.Tags, got, want)
		}
	}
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
		got := Decide(repositoryWith(test.images), fsm.Policy{KeepVersions: test.keepVersions})[0].Reason
		if got != test.want {
			t.Errorf("keeping %d of %q: got the reason %q, want %q", test.keepVersions, test.images, got, test.want)
		}
	}
}

func oneOf[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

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
			kept = append(kept, keptTags(repositoryWith(strings.Join(own, " ")), alone)...)
		}

		want := slices.DeleteFunc(slices.Clone(tags), func(tag string) bool {
			return slices.Contains(selected, tag) && !slices.Contains(kept, tag)
		})
		if got := keptTags(repositoryWith(strings.Join(tags, " ")), policy); !slices.Equal(got, want) {
			t.Fatalf("%+v keeps %v of %v, want %v", policy, got, tags, want)
		}
	}
}

// A deletion is confirmed with only its own tags and those that hold a place. If that kept more than the decision on
// all tags, some tags would never be deleted.
func TestTagsThatHoldAPlaceSufficeToConfirmADeletion(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 4))
	images := strings.Fields("pr-1 pr-2=v0.9 main-1=latest prod v1.0 v1.1=v1 v1.2-r2 v2.0 v2.1-rc.1 v3.0-next.1")

	for range 500 {
		random.Shuffle(len(images), func(i, j int) { images[i], images[j] = images[j], images[i] })
		repo := repositoryWith(strings.Join(images, " "))

		policy := fsm.Policy{Immutable: pattern.NewTagList(oneOf(random, "none", "v2.*", "prod"))}
		for range 1 + random.IntN(2) {
			policy.Retention = append(policy.Retention, fsm.RetentionRule{
				Tags:         pattern.NewTagList(oneOf(random, "*", "pr-*", "v*")),
				KeepLast:     oneOf(random, 0, 1, 3),
				KeepVersions: oneOf(random, 1, 2),
				KeepAliases:  oneOf(random, false, true),
			})
		}

		decisions := Decide(repo, policy)
		for i, expired := range repo.Tags {
			if decisions[i].Keep {
				continue
			}

			part := repo
			part.Tags = []Tag{expired}
			for j, decision := range decisions {
				if decision.Keep && decision.HoldsPlace {
					part.Tags = append(part.Tags, repo.Tags[j])
				}
			}

			if again := Decide(part, policy)[0]; again.Keep {
				t.Fatalf("%+v keeps %s of %v on second thought (%s), want it deleted", policy, expired.Tag, images, again.Reason)
			}
		}
	}
}
