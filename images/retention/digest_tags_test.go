package retention

import (
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/pattern"
)

// Each case checks the reason for the last tag. HEX stands for the encoded part of a digest.
func TestOnlyARuleThatAsksForThemDeletesTagsNamedAfterADigest(t *testing.T) {
	const (
		attached = "keep: deleted only with the image that it is attached to"
		shielded = "keep: deleted only by a rule for tags that begin with sha256-"
	)
	keepLast := func(terms ...string) fsm.RetentionRule {
		return fsm.RetentionRule{Tags: pattern.NewTagList(terms...), KeepLast: 1}
	}
	rules := func(rules ...fsm.RetentionRule) fsm.Policy { return fsm.Policy{Retention: rules} }
	asking := []fsm.RetentionRule{keepLast("sha256-*")}

	for _, test := range []struct {
		name         string
		policy       fsm.Policy
		images, want string
	}{
		{"an ordinary rule", fsm.Policy{KeepLast: 1}, "new sha256-HEX.imgpkg", shielded},
		{"no digest", fsm.Policy{KeepLast: 1}, "new sha256-old", shielded},
		{"it takes no place", fsm.Policy{KeepLast: 1}, "sha256-HEX.imgpkg old", "keep: the newest image"},
		{"a pattern for the suffix", rules(keepLast("*.imgpkg")), "new.imgpkg sha256-HEX.imgpkg", shielded},
		{"a shorter prefix", rules(keepLast("sha*")), "sha-new sha256-HEX.imgpkg", shielded},
		{"a pattern for other tags", rules(keepLast("*", "sha256-*.x")), "new sha256-HEX.imgpkg", shielded},
		{"an exclusion", rules(keepLast("*", "!sha256-*.x")), "new sha256-HEX.imgpkg", shielded},
		{"an excluded tag", rules(keepLast("sha256-*", "!*.imgpkg")), "sha256-new sha256-HEX.imgpkg", shielded},
		{
			"a rule that asks", rules(asking...), "sha256-new sha256-HEX.imgpkg",
			"delete: not the newest image (rule for sha256-*)",
		},
		{
			"a rule that asks, and keeps", rules(asking...), "new sha256-HEX.imgpkg",
			"keep: the newest image (rule for sha256-*)",
		},
		{
			"an ordinary rule has no place for it", fsm.Policy{KeepLast: 5, Retention: asking},
			"sha256-new sha256-HEX.imgpkg", "delete: not the newest image (rule for sha256-*)",
		},
		{
			"an ordinary rule keeps it by name", fsm.Policy{KeepTags: pattern.NewTagList("*.imgpkg"), Retention: asking},
			"sha256-new sha256-HEX.imgpkg", "keep: matches *.imgpkg",
		},
		{
			"an ordinary rule keeps it by use", fsm.Policy{KeepUsed: 24, Retention: asking},
			"sha256-new sha256-HEX.imgpkg", "keep: used 0 days ago",
		},
		{
			"an immutable tag", fsm.Policy{Immutable: pattern.NewTagList("*"), Retention: asking},
			"sha256-HEX.imgpkg sha256-old", "keep: immutable",
		},
		{"a list of referrers", rules(asking...), "sha256-new sha256-HEX", attached},
		{"a signature", rules(asking...), "sha256-new sha256-HEX.sig", attached},
		{"an attestation", rules(asking...), "sha256-new sha256-HEX.att", attached},
		{"an SBOM", rules(keepLast("sha256-*.sbom")), "sha256-new.sbom sha256-HEX.sbom", attached},
	} {
		repo := repositoryWith(strings.ReplaceAll(test.images, "HEX", digest.FromString("image").Encoded()))
		if got := lastVerdict(repo, test.policy); got != test.want {
			t.Errorf("%s: the decision on the last of %q = %q, want %q", test.name, test.images, got, test.want)
		}
	}
}

// lastVerdict returns the decision on the last tag, as `pier policy test` prints it.
func lastVerdict(repo Repository, policy fsm.Policy) string {
	decision := Decide(repo, policy)[len(repo.Tags)-1]
	if decision.Keep {
		return "keep: " + decision.Reason
	}
	return "delete: " + decision.Reason
}
