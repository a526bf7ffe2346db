package apply

import (
	"strings"
	"testing"

	"pier/api/client"
	"pier/internal/pattern"
)

func TestInterimPolicyKeepsWhatEitherListProtects(t *testing.T) {
	lists := []string{"*", "v*", "* !v1", "* !latest", "* !v1 !latest", "v* !v2"}
	matches := func(tag string, list []string) bool { return pattern.NewTagList(list...).Match(tag) }
	policies := func(tags []string) policySet {
		return policySet{"a": {Immutable: tags, KeepTags: tags, SignedTags: tags, ScannedTags: tags}}
	}

	for i := range len(lists) * len(lists) {
		before, after := strings.Fields(lists[i/len(lists)]), strings.Fields(lists[i%len(lists)])
		interim, err := policyTransition{policies(before), policies(after)}.interim("a")
		if err != nil {
			t.Fatal(err)
		}

		for _, rule := range client.RulesOf(interim) {
			for _, tag := range []string{"v1", "v2", "latest"} {
				if (matches(tag, before) || matches(tag, after)) && !matches(tag, rule.Values) {
					t.Errorf("interim rule from %q to %q = %s, want it to match %s", before, after, rule, tag)
				}
			}
		}
	}
}
