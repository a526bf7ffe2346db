package harbor

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/cmd/pier/apply"
	"pier/images"
	"pier/images/retention"
	"pier/internal/oci"
	"pier/internal/pattern"
	"pier/test/kit/image"
	"pier/test/kit/tier"
)

func pick[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

func randomRules(random *rand.Rand, count int) []rule {
	rules := make([]rule, count)
	for i := range rules {
		template := pick(random, "latestPushedK", "latestPushedK", "latestPushedK", "nDaysSinceLastPush", "always",
			pick(random, "latestPushedK", "latestPulledN"))
		rules[i] = rule{Template: template, Params: map[string]any{template: pick(random, 1.0, 2.0)}}

		rules[i].Tags = []selector{{
			Kind:       "doublestar",
			Decoration: pick(random, "matches", "matches", "excludes"),
			Pattern: pick(random, "**", "v*", "pr-**", "{v*,latest}", "latest", "*1", "{pr-{1,2},v?}",
				"{*-snapshot,*-nightly,*-alpha,*-beta,*-preview}"),
		}}
		rules[i].Scope.Repository = []selector{{
			Kind:       "doublestar",
			Decoration: pick(random, "repoMatches", "repoMatches", "repoExcludes"),
			Pattern: pick(random, "**", "**", "**", "*", "app", "app**", "{app,job/**}", "job/**",
				"job/*", "**/new", "ap?"),
		}}
	}
	return rules
}

// selects reports whether Harbor's selector would select name. It shares no code with the translation under test.
func (s selector) selects(name string) bool {
	toRegexp := strings.NewReplacer("/**", "/.+", "**/", "(.+/)?", "*", "[^/]*", "?", ".", "{", "(", "}", ")", ",", "|")
	matches := s.Pattern == "**" || regexp.MustCompile("^"+toRegexp.Replace(s.Pattern)+"$").MatchString(name)
	return matches != strings.HasSuffix(s.Decoration, "xcludes")
}

func rulesFor(repo string, rules []rule) []rule {
	return slices.DeleteFunc(slices.Clone(rules), func(r rule) bool { return !r.Scope.Repository[0].selects(repo) })
}

// listedImage is the image of the tag pr-2. Harbor never deletes it, because an index lists it.
var listedImage = image.Index{Annotations: image.Note("2")}.Build()

// harborKeeps returns the images that Harbor may retain. The tags are sorted newest first, and are a day apart.
func harborKeeps(tags []retention.Tag, immutability, rules []rule) map[digest.Digest]bool {
	kept := map[digest.Digest]bool{listedImage.Digest: true}
	for i, r := range slices.Concat(rules, immutability) {
		var selected []digest.Digest
		for age, newest := range tags {
			isSelected := slices.ContainsFunc(tags, func(tag retention.Tag) bool {
				return tag.Digest == newest.Digest && r.Tags[0].selects(string(tag.Tag))
			})
			if !isSelected || slices.Contains(selected, newest.Digest) {
				continue
			}

			rank := map[string]int{"latestPushedK": len(selected), "nDaysSinceLastPush": age}[r.Template]
			if isImmutable := i >= len(rules); isImmutable || float64(rank) < r.Params[r.Template].(float64) {
				kept[newest.Digest] = true
			}
			selected = append(selected, newest.Digest)
		}
	}
	return kept
}

// testRepositories are the repositories on which the translated rules are checked. The translation is told only of the
// first four, so the last two stand for repositories that are created later.
var testRepositories = []string{"app", "app-2", "job/a", "job/deep/b", "app-new", "job/new"}

func TestRandomRulesNeverDeleteMoreOrProtectLessThanInHarbor(t *testing.T) {
	replay(t, "admin", func(t *testing.T, m *migration) {
		// Push tags to the repository "sample". The rules of every test repository are evaluated against these tags.
		for i, tag := range strings.Fields("v1 pr-1 pr-2 dev v2 pr-3 pr-4 main1 pr-5 v10 pr-6 latest") {
			index := image.Index{Annotations: image.Note(fmt.Sprint(i % 8))}
			if tag == "v2" {
				index.Manifests = []v1.Descriptor{listedImage.Descriptor}
			}

			manifest := index.Build()
			m.Must(m.Nodes[0].PutManifest("sample", tag, v1.MediaTypeImageIndex, manifest.Body))
		}
		m.addUsers("root")

		seeds := tier.Pick(15, 100)
		deleted := 0
		for seed := range uint64(seeds) {
			random := rand.New(rand.NewPCG(seed, 0))
			immutability := randomRules(random, random.IntN(3))
			policy := retentionPolicy{Algorithm: "or", Rules: randomRules(random, 1+random.IntN(3))}
			policy.Trigger.Settings.Cron = "0 0 0 * * *"

			file := apply.File{Namespace: fmt.Sprint("seed", seed)}
			var existing []repository
			for _, name := range testRepositories[:4] {
				existing = append(existing, repository{Name: file.Namespace + "/" + name})
			}
			addPolicies(&file, existing, immutability, policy)
			m.apply(file, "")

			for _, name := range testRepositories {
				deleted += m.compareWithHarbor(file.Namespace+"/"+name, rulesFor(name, immutability), rulesFor(name, policy.Rules))
			}
		}

		if want := tier.Pick(1, 200); deleted < want {
			t.Errorf("the translated rules delete %d tags, want at least %d for a meaningful test", deleted, want)
		}
	})
}

// compareWithHarbor applies a repository's policies to the sample tags, and returns how many of them Pier deletes.
func (m *migration) compareWithHarbor(repo string, immutability, rules []rule) (deleted int) {
	state := m.Nodes[0].State()
	_, policy, err := state.PoliciesOf(oci.Repo(repo))
	m.Must(err)
	contents, err := images.ReadForRetention(m.T.Context(), state.State, nil, "sample")
	m.Must(err)

	tags := contents.Tags
	for age := range tags {
		tags[age].Unused = uint32(24 * age)
	}
	decisions := retention.Decide(contents, policy)

	kept := harborKeeps(tags, immutability, rules)
	for age, tag := range tags {
		protects := func(r rule) bool { return r.Tags[0].selects(string(tag.Tag)) }
		if slices.ContainsFunc(immutability, protects) && !policy.IsImmutable(tag.Tag) {
			m.T.Errorf("%s:%s is mutable, want it protected by %q", repo, tag.Tag, immutability)
		}

		if reason := decisions[age].Reason; !decisions[age].Keep {
			deleted++
			if kept[tag.Digest] || len(rules) == 0 {
				m.T.Errorf("%s:%s is deleted as %s, want it kept by %q or %q", repo, tag.Tag, reason, rules, immutability)
			}
		}
	}
	return deleted
}

func FuzzTagSelector(f *testing.F) {
	f.Add("{v*,release-{1,2}**}")
	f.Add("!latest")
	f.Fuzz(func(t *testing.T, text string) {
		for _, translated := range (rule{Tags: []selector{{Kind: "doublestar", Pattern: text}}}).tags().patterns {
			if pattern.IsExclusion(translated) || pattern.CheckTag(translated) != nil {
				t.Errorf("%q becomes %q, want a plain tag pattern", text, translated)
			}
		}
	})
}

func TestUntaggedImagesGoOnlyWhereHarborDeletesThem(t *testing.T) {
	const with, without = `{"untagged":true}`, `{"untagged":false}`
	retain := func(template string, number float64, decoration, extras, repositories string) rule {
		r := rule{Template: template, Params: map[string]any{template: number}}
		r.Tags = []selector{{Kind: "doublestar", Decoration: decoration, Pattern: "v*", Extras: extras}}
		r.Scope.Repository = []selector{{Kind: "doublestar", Decoration: "repoMatches", Pattern: repositories}}
		return r
	}
	onlyTagged := retain("latestPushedK", 5, "matches", without, "**")

	for name, test := range map[string]struct {
		rules []rule
		want  []string
	}{
		"no rule retains them":       {[]rule{onlyTagged}, []string{"p/** 1h"}},
		"the default retains them":   {[]rule{retain("always", 1, "matches", "", "**")}, nil},
		"excludes inverts the field": {[]rule{retain("always", 1, "excludes", with, "**")}, []string{"p/** 1h"}},
		"excludes retains them":      {[]rule{retain("always", 1, "excludes", without, "**")}, nil},
		"a number has no equivalent": {[]rule{retain("latestPushedK", 5, "matches", with, "**")}, nil},
		"the longest period wins": {
			[]rule{
				retain("nDaysSinceLastPull", 60, "matches", with, "**"), retain("nDaysSinceLastPush", 7, "matches", with, "**"),
			},
			[]string{"p/** 60d"},
		},
		"a repository is exempt": {
			[]rule{onlyTagged, retain("always", 1, "matches", with, "app")}, []string{"p/** 1h p/app"},
		},
		"other repositories have no rule": {
			[]rule{retain("latestPushedK", 5, "matches", without, "ap*")}, []string{"p/app 1h"},
		},
	} {
		for _, cron := range []string{"0 0 0 * * *", ""} {
			policy := retentionPolicy{Algorithm: "or", Rules: test.rules}
			policy.Trigger.Settings.Cron = cron

			file := &apply.File{Namespace: "p"}
			addPolicies(file, []repository{{Name: "p/app"}}, nil, policy)

			var got, want []string
			for _, translated := range file.Policies {
				if translated.KeepUntagged != "" {
					words := append([]string{translated.Pattern, translated.KeepUntagged}, translated.Except...)
					got = append(got, strings.Join(words, " "))
				}
			}
			if cron != "" {
				want = test.want
			}
			if !slices.Equal(got, want) {
				t.Errorf("%s, with the schedule %q: keep_untagged and exceptions = %q, want %q", name, cron, got, want)
			}
		}
	}
}
