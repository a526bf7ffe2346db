package fsm

import (
	"cmp"
	"slices"

	"pier/internal/pattern"
)

// The administrators' policies form one layer, and the policies of each namespace form another. Within a layer, each
// rule comes from the longest pattern that sets it. Between layers, the stricter rule wins, so nothing that an owner
// stores can loosen a rule of the administrators or of an enclosing namespace.

// merge combines policies, which must be sorted most specific first, into the effective rules. It also modifies the
// slice by clearing each rule that another policy overrides, so that the slice shows where each effective rule comes
// from. Quotas can't be merged, because each covers a different set of repositories. For gates, see ScanGatesOf.
func merge(policies []PolicyUse) Policy {
	var effective Policy
	for i := range policies {
		policy := &policies[i].Policy
		for j := range i {
			policy.clearOverridden(&policies[j].Policy)
		}

		effective.Immutable = effective.Immutable.Union(policy.Immutable)
		effective.Signers = union(effective.Signers, policy.Signers)
		effective.SignedTags = effective.SignedTags.Union(policy.SignedTags)
		effective.SparseIndexes = effective.SparseIndexes || policy.SparseIndexes

		if effective.HasRetention() {
			effective.Retention = slices.Concat(effective.Retention, policy.RetentionRules())
		} else {
			effective.setRuleForAllTags(policy.ruleForAllTags())
			effective.Retention = policy.Retention
		}
	}

	effective.Undo = mergeUndo(policies)
	effective.KeepUntagged = mergeKeepUntagged(policies)
	effective.Scan.MaxAge = mergeScanAge(policies)
	return effective
}

// clearOverridden clears the rules of p that are overridden by a policy whose pattern is at least as specific.
func (p *Policy) clearOverridden(specific *Policy) {
	// Retention protects nothing, so the longest pattern wins regardless of its layer.
	if specific.HasRetention() && specific.Pattern != p.Pattern {
		p.setRuleForAllTags(RetentionRule{})
		p.Retention = nil
	}

	if specific.Namespace != p.Namespace {
		return
	}

	if specific.Undo != 0 {
		p.Undo = 0
	}
	if specific.KeepUntagged != 0 {
		p.KeepUntagged = 0
	}
	if len(specific.Immutable) > 0 {
		p.Immutable = nil
	}
	if specific.SparseIndexes {
		p.SparseIndexes = false
	}
	if len(specific.Signers) > 0 {
		p.Signers = nil
	}
	if len(specific.SignedTags) > 0 {
		p.SignedTags = nil
	}
	if len(specific.Scan.Gate.Tags) > 0 {
		p.Scan.Gate = ScanGate{}
	}
	if specific.Scan.MaxAge != 0 {
		p.Scan.MaxAge = 0
	}
}

// mergeScanAge is like mergeUndo, but the shortest maximum age of a scan wins.
func mergeScanAge(policies []PolicyUse) uint32 {
	var ofAdministrators, shortest uint32
	for _, policy := range policies {
		age := policy.Scan.MaxAge
		shortest = cmp.Or(min(shortest, age), shortest, age)
		if policy.Namespace == "" {
			ofAdministrators = cmp.Or(ofAdministrators, age)
		}
	}

	if ofAdministrators == 0 && shortest > DefaultMaxScanAge {
		shortest = 0
	}

	for i := range policies {
		if policies[i].Scan.MaxAge != shortest {
			policies[i].Scan.MaxAge = 0
		}
	}
	return shortest
}

// mergeUndo returns the longest undo period of any layer, and clears the shorter ones. It returns 0 if the default
// applies, which counts as the administrators' period unless they have set another.
func mergeUndo(policies []PolicyUse) uint32 {
	var ofAdministrators, longest uint32
	for _, policy := range policies {
		longest = max(longest, policy.Undo)
		if policy.Namespace == "" {
			ofAdministrators = cmp.Or(ofAdministrators, policy.Undo)
		}
	}

	if ofAdministrators == 0 && longest < defaultUndo {
		longest = 0
	}

	for i := range policies {
		if policies[i].Undo != longest {
			policies[i].Undo = 0
		}
	}
	return longest
}

// mergeKeepUntagged is like mergeUndo, but the default doesn't count as a rule of the administrators. Owners could
// otherwise never choose a limit.
func mergeKeepUntagged(policies []PolicyUse) uint32 {
	var longest uint32
	for _, policy := range policies {
		longest = max(longest, policy.KeepUntagged)
	}

	for i := range policies {
		if policies[i].KeepUntagged != longest {
			policies[i].KeepUntagged = 0
		}
	}
	return longest
}

// union returns the entries of a, followed by those of b that a lacks. It modifies neither.
func union(a, b []string) []string {
	if len(a) == 0 && len(b) > 0 {
		return b
	}

	both := slices.Clip(a)
	for _, entry := range b {
		if !slices.Contains(a, entry) {
			both = append(both, entry)
		}
	}
	return both
}

// Safeguards returns the rules that some layers impose, given the result of State.MatchingPolicies. In the result, Undo
// and Scan.MaxAge are always set, KeepUntagged is 0 unless a layer sets it, and Quota is the smallest quota.
func Safeguards(matching []PolicyUse, inLayer func(pattern.Namespace) bool) Policy {
	isOutside := func(policy PolicyUse) bool { return !inLayer(policy.Namespace) }
	policies := slices.DeleteFunc(slices.Clone(matching), isOutside)

	rules := merge(policies)
	rules.Undo = cmp.Or(rules.Undo, defaultUndo)
	rules.Scan.MaxAge = cmp.Or(rules.Scan.MaxAge, DefaultMaxScanAge)

	for _, policy := range policies {
		if policy.Quota > 0 && (rules.Quota == 0 || policy.Quota < rules.Quota) {
			rules.Quota = policy.Quota
		}
	}
	return rules
}
