package simulation

import (
	"maps"
	"path"
	"slices"
	"testing"

	"pier/api/client"
	"pier/test/kit/buildkit"
	testimage "pier/test/kit/image"
)

// The model of retention follows docs/guides/retention.md and docs/reference/policies.md, and shares no code with Pier.
// Each tag has its own image, build cache or chart.

// branchBuild is a version tag with an unknown suffix, whose number is higher than that of every release.
const branchBuild = "2.0-next.1"

var (
	releases      = []string{"1.2", "1.9", "1.10"} // lowest first
	retentionTags = append([]string{"pr-1", "pr-2", "pr-3", "main-1", "main-2", "v1", branchBuild}, releases...)
)

func matchesAny(patterns []string, tag string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		matches, _ := path.Match(pattern, tag)
		return matches
	})
}

func lastOf(list []string, n int) []string { return list[max(0, len(list)-n):] }

// expiredTags returns the tags that the rules delete in the namespace, given all tags in the order of their pushes.
func expiredTags(rules []client.RetentionRule, pushed []string) []string {
	var selected []string
	// The tag v1 is immutable, so retention always keeps it.
	kept := []string{"v1"}

	for _, rule := range rules {
		tags := filter(pushed, func(tag string) bool { return matchesAny(rule.Tags, tag) })
		selected = append(selected, tags...)

		// A KeepUsed rule keeps all of its tags here, because no run lasts for its 30 days. useAtLastMinute tests tags that
		// do expire.
		isExempt := func(tag string) bool { return rule.KeepUsed != "" || matchesAny(rule.KeepTags, tag) }
		counted := filter(tags, func(tag string) bool { return !isExempt(tag) })
		kept = slices.Concat(kept, filter(tags, isExempt), lastOf(counted, rule.KeepLast))

		if rule.KeepVersions > 0 {
			present := filter(releases, func(tag string) bool { return slices.Contains(tags, tag) })
			kept = slices.Concat(kept, lastOf(present, rule.KeepVersions), []string{branchBuild})
		}
	}

	return filter(pushed, func(tag string) bool { return slices.Contains(selected, tag) && !slices.Contains(kept, tag) })
}

// anyRetentionRules returns a few rules, which may select the same tags.
func (s *simulation) anyRetentionRules() []client.RetentionRule {
	rules := []client.RetentionRule{
		{Tags: []string{"pr-*"}, KeepLast: 1},
		{Tags: []string{"pr-*", "main-*"}, KeepLast: 1 + s.random.IntN(2)},
		{Tags: []string{"*-*"}, KeepLast: 1, KeepTags: []string{"main-*"}},
		{Tags: []string{"*1"}, KeepTags: []string{"pr-*"}},
		{Tags: []string{"*2"}, KeepUsed: "30d"},
		{Tags: []string{"*.*"}, KeepVersions: 1 + s.random.IntN(2)},
	}
	return shuffled(s, rules)[:1+s.random.IntN(3)]
}

func newBuildCache(repo, tag string) image {
	cache := buildkit.NewSource().Cache(buildkit.Current)
	blobs := testimage.ByDigest(cache.Blobs...)

	return image{Repo: repo, Tag: tag, Blobs: blobs, Manifest: cache.Root.Body, Digest: cache.Root.Digest}
}

func newChart(repo, tag string) image {
	config := testimage.NewBlob("application/vnd.cncf.helm.config.v1+json", testimage.RandomConfig().Body)
	content := testimage.NewBlob("application/vnd.cncf.helm.chart.content.v1.tar+gzip", testimage.RandomBytes(100))
	chart := testimage.Manifest{Config: config.Descriptor, Layers: testimage.Descriptors(content)}.Build()

	blobs := testimage.ByDigest(config, content)
	return image{Repo: repo, Tag: tag, Blobs: blobs, Manifest: chart.Body, Digest: chart.Digest}
}

// applyScopedRetention pushes random tags, and lets the owner or an administrator set random rules for them. Retention
// must delete exactly the tags that the model expects.
func applyScopedRetention(s *simulation) bool {
	via, project := s.anyNode(), s.newName(namespace+"/project")
	policy := client.Policy{Pattern: project + "/app", Retention: s.anyRetentionRules()}

	tags := shuffled(s, retentionTags)[:7]

	pushed := make(map[string]image)
	tagsByKind := make(map[string][]string)
	for _, tag := range tags {
		img, kind := newImage(policy.Pattern, tag), "image"
		switch s.random.IntN(5) {
		case 0:
			img, kind = newBuildCache(policy.Pattern, tag), "cache"
		case 1:
			img, kind = newChart(policy.Pattern, tag), "chart"
		}
		pushed[tag] = img
		tagsByKind[kind] = append(tagsByKind[kind], tag)

		if s.push(via, img) != nil {
			return false
		}
	}

	// Each kind of artifact is counted separately.
	var expired []string
	for _, kind := range slices.Sorted(maps.Keys(tagsByKind)) {
		expired = append(expired, expiredTags(policy.Retention, tagsByKind[kind])...)
	}

	var deletions []image
	for _, tag := range expired {
		s.notef("retention must delete %s", tag)
		deletions = append(deletions, image{Repo: policy.Pattern, Tag: tag})
	}

	// The policy with the shorter pattern would delete every tag, but must have no effect.
	overridden := client.Policy{Pattern: project + "/**", KeepTags: []string{"none"}}

	acknowledge := s.tags.begin(deletions...)
	if s.setPolicy(policy) != nil || s.setPolicy(overridden) != nil || s.runRetention(via) != nil {
		for _, img := range deletions {
			s.tags.forget(nameOf(img)) // Any later run of the policy may delete it.
		}
		return false
	}
	acknowledge()

	pullAll := func() {
		for _, tag := range tags {
			_ = s.pull(via, nameOf(pushed[tag]))
		}
	}
	pullAll()

	if len(expired) == 0 || s.oneIn(2) {
		return true
	}

	// The next run must delete neither a restored tag nor another one in its place.
	if s.setTag(pushed[expired[0]]) == nil && s.runRetention(via) == nil {
		pullAll()
	}
	for _, tag := range tags {
		s.tags.forget(nameOf(pushed[tag])) // A later scenario may skip the undo period.
	}
	return true
}

// setPolicy sets a policy either as the owner or as an administrator.
func (s *simulation) setPolicy(policy client.Policy) error {
	if s.oneIn(2) {
		return call(s, s.anyNode(), client.SetPolicy, policy)
	}

	_, err := callAsOwner(s, client.SetPolicy, policy)
	return err
}

func TestRetentionModel(t *testing.T) {
	rules := []client.RetentionRule{
		{Tags: []string{"pr-*"}, KeepLast: 1},
		{Tags: []string{"*-2"}, KeepUsed: "30d"},
		{Tags: []string{"*.*"}, KeepVersions: 2},
	}

	got, want := expiredTags(rules, retentionTags), []string{"pr-1", "1.2"}
	if !slices.Equal(got, want) {
		t.Errorf("the model deletes %v, want %v", got, want)
	}
}
