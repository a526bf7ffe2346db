package retention

import (
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/oci"
	"pier/internal/pattern"
)

func TestInheritedKeepTagsOnlySpareTags(t *testing.T) {
	list := pattern.NewTagList
	releases := fsm.RetentionRule{Tags: list("*"), KeepTags: list("release-*")}
	withAliases := fsm.RetentionRule{Tags: list("release-*"), KeepTags: list("*-1"), KeepAliases: true}
	newest := fsm.Policy{KeepLast: 1}

	// The newest tag comes first.
	var tags []Tag
	for i, name := range [][2]string{
		{"release-1", "a"}, {"build-3", "b"}, {"build-2", "a"}, {"build-1", "c"}, {"release-0", "d"}, {"other", "c"},
	} {
		rank := [fsm.RankBytes]byte{byte(i)}
		tags = append(tags, Tag{Tag: oci.Tag(name[0]), Digest: digest.FromString(name[1]), Rank: rank})
	}

	const deleted = ""
	for name, test := range map[string]struct {
		policy fsm.Policy
		spared fsm.RetentionRule
		want   map[oci.Tag]string
	}{
		"a spared tag takes no place": {newest, releases, map[oci.Tag]string{
			"release-1": "matches release-* in a broader policy",
			"build-3":   "the newest image",
			"build-2":   deleted,
		}},
		"unselected tags stay": {
			fsm.Policy{Retention: []fsm.RetentionRule{{Tags: list("build-*"), KeepLast: 1}}}, releases,
			map[oci.Tag]string{"other": "no rule selects it", "build-1": deleted},
		},
		"the inherited rule keeps its scope and its aliases": {newest, withAliases, map[oci.Tag]string{
			"release-1": "matches *-1 in a broader policy (rule for release-*)",
			"build-2":   "the same image as release-1, which is kept in a broader policy",
			"build-1":   deleted,
			"release-0": deleted,
		}},
		"the narrower rule keeps the aliases of spared tags": {
			fsm.Policy{Retention: []fsm.RetentionRule{{Tags: list("*"), KeepLast: 1, KeepAliases: true}}}, releases,
			map[oci.Tag]string{"build-2": "the same image as release-1", "build-1": deleted},
		},
	} {
		test.policy.Spared = []fsm.RetentionRule{test.spared}

		for i, got := range Decide(repositoryOf(tags...), test.policy) {
			want, isChecked := test.want[tags[i].Tag]
			if isChecked && (got.Keep != (want != deleted) || (got.Keep && got.Reason != want)) {
				t.Errorf("%s: the decision on %s = %+v, want the reason %q (empty for a deletion)", name, tags[i].Tag, got, want)
			}
		}
	}
}
