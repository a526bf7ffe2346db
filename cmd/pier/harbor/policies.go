package harbor

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"pier/api/client"
	"pier/cmd/pier/apply"
	"pier/fsm"
	"pier/images"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// Harbor's rules can exclude repositories, and its retention rules all combine, whereas in Pier the narrowest ones win.
// The translation therefore divides a project into scopes, which are the patterns **, PREFIX/** and NAME within it, and
// gives each scope all rules that apply there. A selector such as app-* has no scope, so each existing repository is
// one as well.

// addPolicies translates a project's rules for immutability and retention.
func addPolicies(file *apply.File, repositories []repository, immutability []rule, retention retentionPolicy) {
	isDisabled := func(r rule) bool { return r.Disabled }
	immutability = slices.DeleteFunc(immutability, isDisabled)
	retention.Rules = slices.DeleteFunc(retention.Rules, isDisabled)

	scopes := []string{pattern.All}
	for _, r := range slices.Concat(immutability, retention.Rules) {
		scopes = append(scopes, r.repositories().patterns...)
	}
	for _, r := range repositories {
		scopes = append(scopes, strings.TrimPrefix(r.Name, file.Namespace+"/"))
	}

	// In this order, a scope comes after those that contain it.
	effective := map[string]client.Policy{}
	differing := 0
	for _, scope := range sortedSet(scopes) {
		full := file.Namespace + "/" + scope
		if (fsm.Policy{Pattern: full}).Check() != nil {
			continue
		}

		var inherited client.Policy
		for _, broader := range slices.Backward(fsm.PatternsOf(oci.Repo(full))) {
			if policy, exists := effective[broader]; exists {
				inherited = policy
			}
		}

		policy := client.Policy{Immutable: immutableTags(file, scope, immutability)}
		policy.Retention = retentionRules(file, scope, retention)
		policy.KeepUntagged = keepUntagged(file, scope, retention)
		if err := checkCost(full, policy); err != nil && policy.Retention != nil {
			omit(file, "the retention of %q, because %v", full, err)
			policy.Retention = nil
		}
		if err := checkCost(full, policy); err != nil {
			omit(file, "the exact immutable tags of %q, so that all are protected, because %v", full, err)
			policy.Immutable = []string{"*"}
		}

		effective[full] = policy
		if !reflect.DeepEqual(policy, inherited) {
			addPolicy(file, full, policy, inherited)
			differing++
		}
	}

	if differing > fsm.MaxNamespacePolicies && len(repositories) > 0 {
		omit(file, "the policies for single repositories, because there are too many; all count as new repositories")
		file.Policies = nil
		addPolicies(file, nil, immutability, retention)
	}
}

// checkCost returns an error if a policy exceeds the limits for teams.
func checkCost(scope string, policy client.Policy) error {
	patterns := slices.Concat(policy.Immutable, policy.KeepTags)
	for _, r := range policy.Retention {
		patterns = slices.Concat(patterns, r.Tags, r.KeepTags)
	}

	combined := fsm.Policy{Namespace: pattern.TopLevel(scope), Immutable: pattern.NewTagList(patterns...)}
	return images.CheckPolicyCost(combined)
}

// addPolicy gives a scope its rules. If it would inherit one that it must not have, the broader policies make an
// exception for it.
func addPolicy(file *apply.File, scope string, policy, inherited client.Policy) {
	if !includes(policy, inherited) {
		for i, broader := range file.Policies {
			if (fsm.Policy{Pattern: broader.Pattern, Except: broader.Except}).Matches(oci.Repo(scope)) {
				file.Policies[i].Except = append(broader.Except, scope)
			}
		}
	}

	policy.Pattern = scope
	if len(client.RulesOf(policy)) > 0 {
		file.Policies = append(file.Policies, policy)
	}
}

// includes reports whether a policy repeats or replaces every rule of a broader one.
func includes(policy, broader client.Policy) bool {
	isLost := func(rule client.RetentionRule) bool {
		isSame := func(own client.RetentionRule) bool { return reflect.DeepEqual(own, rule) }
		return policy.Retention == nil || (len(rule.KeepTags) > 0 && !slices.ContainsFunc(policy.Retention, isSame))
	}

	return pattern.NewTagList(policy.Immutable...).Covers(pattern.NewTagList(broader.Immutable...)) &&
		(policy.KeepUntagged != "" || broader.KeepUntagged == "") &&
		!slices.ContainsFunc(broader.Retention, isLost)
}

// String names a rule in comments.
func (r rule) String() string {
	words := []string{r.Template}
	for _, s := range slices.Concat(r.Scope.Repository, r.Tags) {
		words = append(words, s.Decoration, s.Pattern)
	}
	return strings.Join(words, " ")
}

// immutableTags returns one list for the tags that any rule protects in a scope. In doubt, it protects more.
func immutableTags(file *apply.File, scope string, rules []rule) []string {
	var protected []string
	var exceptions [][]string // one list for each rule that protects all other tags

	for _, r := range rules {
		applies, isCertain := r.repositories().covers(scope)
		if !isCertain {
			omit(file, "the exact repositories of %q, because no policy has such a pattern; "+
				"it also protects repositories that have no policy of their own", r)
		}

		switch tags := r.tags(); {
		case !applies:
		case tags.patterns == nil:
			omit(file, "the exact tags of %q, because Pier has no such pattern; it protects all tags", r)
			protected = append(protected, "*")
		case !tags.isInverted:
			protected = append(protected, tags.patterns...)
		case !slices.Contains(tags.patterns, "*"):
			exceptions = append(exceptions, tags.patterns)
		}
	}

	if exceptions == nil {
		return sortedSet(protected)
	}

	mutable := selection{isInverted: true}
	for _, text := range sortedSet(slices.Concat(exceptions...)) {
		if isMutable(text, protected, exceptions) {
			mutable.patterns = append(mutable.patterns, text)
		} else {
			omit(file, "the exception %q from immutability, wherever another rule may protect such tags", text)
		}
	}
	return mutable.tagList()
}

// isMutable reports whether it is certain that no rule protects any tag that a pattern matches.
func isMutable(text string, protected []string, exceptions [][]string) bool {
	covers := func(other string) bool { return pattern.CoversTags(other, text) }
	for _, list := range exceptions {
		if !slices.ContainsFunc(list, covers) {
			return false
		}
	}

	prefix := pattern.TagPrefix(text)
	if prefix == text {
		return !slices.ContainsFunc(protected, covers)
	}
	return !slices.ContainsFunc(protected, func(other string) bool { return overlap(prefix, pattern.TagPrefix(other)) })
}

// retentionRules translates all rules that apply to a scope, or none of them, because each one keeps images that the
// others would delete.
func retentionRules(file *apply.File, scope string, policy retentionPolicy) []client.RetentionRule {
	var rules []client.RetentionRule
	days := map[int]int{} // the period of each entry in rules

	for _, r := range policy.Rules {
		applies, isCertain := r.repositories().covers(scope)
		tags := r.tags()
		number, hasNumber := r.Params[r.Template].(float64)

		switch {
		case !applies, hasNumber && number == 0, tags.isInverted && slices.Contains(tags.patterns, "*"):
			continue // The rule keeps no tags here.
		case !policy.isScheduled():
			omit(file, "the retention rules, because Harbor doesn't run them on a schedule, and Pier would")
			return nil
		case !isCertain:
			omit(file, "retention for repositories without a policy of their own, because none has the pattern of %q", r)
			return nil
		case tags.patterns == nil:
			omit(file, "retention for the repositories of %q, because Pier has no such tag pattern", r)
			return nil
		}

		// Harbor keeps an image with all its tags. A policy can have only one rule for the same tags.
		hasSameTags := func(other client.RetentionRule) bool { return slices.Equal(other.Tags, tags.tagList()) }
		i := slices.IndexFunc(rules, hasSameTags)
		if i < 0 {
			i = len(rules)
			rules = append(rules, client.RetentionRule{Tags: tags.tagList(), KeepAliases: new(true)})
		}

		switch {
		case r.Template == "always":
			rules[i].KeepTags = []string{"*"}
		case r.Template == "latestPushedK" && number >= 1:
			rules[i].KeepLast = max(rules[i].KeepLast, int(number))
		case r.countsDays() && number >= 1:
			// Pier counts both pushes and pulls as use, and so keeps more.
			days[i] = max(days[i], int(number))
			rules[i].KeepUsed = fmt.Sprint(days[i], "d")
		default:
			omit(file, "retention for the repositories of %q, because Pier has no such rule", r)
			return nil
		}
	}
	return rules
}

// keepUntagged returns the keep-untagged rule for a scope, or "" if untagged images should stay. Once any rule selects
// a repository, Harbor deletes all its artifacts that no rule retains, including the untagged ones.
func keepUntagged(file *apply.File, scope string, policy retentionPolicy) string {
	if !policy.isScheduled() || policy.isOfCache {
		return ""
	}

	deletes := false
	days := 0

	for _, r := range policy.Rules {
		applies, isCertain := r.repositories().covers(scope)
		deletes = deletes || (applies && isCertain)
		number, hasNumber := r.Params[r.Template].(float64)

		switch {
		case !applies, hasNumber && number == 0, !r.maySelectUntagged():
			continue // The rule keeps no untagged artifacts here.
		case r.Template == "always":
			return ""
		case r.countsDays() && number >= 1:
			// Pier counts from the replacement or the last pull, and so keeps more.
			days = max(days, int(number))
		default:
			omit(file, "the removal of untagged images by %q, because Pier limits their age, and not their number; "+
				"they stay unless you add keep_untagged", r)
			return ""
		}
	}

	switch {
	case !deletes:
		return ""
	case days == 0:
		return client.FormatHours(fsm.MinKeepUntagged)
	}
	return fmt.Sprint(days, "d")
}

// countsDays reports whether a retention rule keeps artifacts for a number of days.
func (r rule) countsDays() bool {
	return r.Template == "nDaysSinceLastPush" || r.Template == "nDaysSinceLastPull"
}
