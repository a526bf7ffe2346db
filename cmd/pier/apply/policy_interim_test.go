package apply

import (
	"maps"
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
		interim, err := policyTransition{before: policies(before), after: policies(after)}.interim("a")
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

// periodSets returns every way in which the policies ** and a can have or lack a short and a long period.
func periodSets() []policySet {
	var policies []client.Policy
	for _, undo := range []string{"", "1d", "20d"} {
		for _, keepUntagged := range []string{"", "1h", "30d"} {
			policies = append(policies, client.Policy{Undo: undo, KeepUntagged: keepUntagged})
		}
	}

	var sets []policySet
	for _, broad := range policies {
		for _, narrow := range policies {
			broad.Pattern, narrow.Pattern = "**", "a"
			sets = append(sets, policySet{"**": broad, "a": narrow})
		}
	}
	return sets
}

func TestInterimPoliciesNeverShortenTheTimeOfUntaggedImages(t *testing.T) {
	sets := periodSets()

	for i := range len(sets) * len(sets) {
		transition := policyTransition{before: sets[i/len(sets)], after: sets[i%len(sets)]}
		hours := func(set policySet) uint32 { return transition.untaggedHours(set, "a", nil) }
		least := min(hours(transition.before), hours(transition.after))

		current := maps.Clone(transition.before)
		set := func(name string, policy client.Policy) {
			current[name] = policy
			if hours(current) < least {
				t.Fatalf("from %+v to %+v, the step %+v keeps untagged images for %d hours, want at least %d",
					transition.before, transition.after, current, hours(current), least)
			}
		}

		// In each stage, the broadest policy changes first.
		for _, name := range []string{"**", "a"} {
			interim, err := transition.interim(name)
			if err != nil {
				t.Fatal(err)
			}
			set(name, interim)
		}
		set("**", transition.after["**"])
		set("a", transition.after["a"])
	}
}
