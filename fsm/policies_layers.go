package fsm

import (
	"cmp"
	"slices"

	"pier/internal/pattern"
)

// Protections add up: the immutable tags, signers, signed tags, gates, keep-tags and quotas of all matching policies
// apply, so that a new policy never weakens an existing one.
//
// For the other rules, the administrators' policies form one layer, and the policies of each namespace form another.
// Within a layer, each rule comes from the longest pattern that sets it. Between layers, the stricter rule wins, so
// nothing that an owner stores can loosen a rule of the administrators or of an enclosing namespace. Retention rules
// protect nothing apart from their keep-tags, so all of them come from the longest pattern, regardless of its layer.

// merge combines the result of policiesToMerge into the effective rules. It also modifies the slice by clearing each
// rule that another policy overrides, so that the slice shows where each effective rule comes from. Quotas and gates
// can't be merged, because each is checked by itself.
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

		switch {
		case isRetentionReplaced(policies, i):
			policy.reduceToKeepTags()
			effective.Spared = append(effective.Spared, policy.RetentionRules()...)
		case effective.HasRetention():
			effective.Retention = slices.Concat(effective.Retention, policy.RetentionRules())
		default:
			effective.setRuleForAllTags(policy.ruleForAllTags())
			effective.Retention = policy.Retention
		}
	}

	effective.Undo = mergeUndo(policies)
	effective.KeepUntagged = mergeKeepUntagged(policies)
	effective.Scan.MaxAge = mergeScanAge(policies)
	return effective
}

// isRetentionReplaced reports whether a policy with a longer pattern than that of policies[i] has retention rules.
func isRetentionReplaced(policies []PolicyUse, i int) bool {
	return slices.ContainsFunc(policies[:i], func(specific PolicyUse) bool {
		return specific.HasRetention() && specific.Pattern != policies[i].Pattern
	})
}

// clearOverridden clears the rules of p that a policy with a longer pattern overrides within their layer.
func (p *Policy) clearOverridden(specific *Policy) {
	if specific.Namespace != p.Namespace {
		return
	}

	if specific.Undo != 0 {
		p.Undo = 0
	}
	if specific.KeepUntagged != 0 {
		p.KeepUntagged = 0
	}
	if specific.SparseIndexes {
		p.SparseIndexes = false
	}
	if specific.Scan.MaxAge != 0 {
		p.Scan.MaxAge = 0
	}
}

// setGateAges gives each gate the maximum age of the scans that it accepts. No further policy can raise that age. A
// gate keeps the age of its own policy, unless a policy without a gate shortens it for some of the repositories. If its
// policy has none, the gate gets the shortest age that any policy sets, and at most the default.
func setGateAges(policies []PolicyUse) {
	for i := range policies {
		own := &policies[i].Scan
		if !own.hasGate() {
			continue
		}

		own.Gate.MaxAge = cmp.Or(own.MaxAge, DefaultMaxScanAge)
		for _, other := range policies {
			shortensGates := !other.Scan.hasGate() && PatternCovers(policies[i].Pattern, other.Pattern)
			if other.Scan.MaxAge != 0 && (own.MaxAge == 0 || shortensGates) {
				own.Gate.MaxAge = min(own.Gate.MaxAge, other.Scan.MaxAge)
			}
		}
	}
}

// mergeScanAge is like mergeUndo, but the shortest maximum age of a scan wins. That age decides which images are called
// clean. A policy whose gate has another age is left with the gate's.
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
		scan := &policies[i].Scan
		if scan.hasGate() && scan.Gate.MaxAge != cmp.Or(shortest, DefaultMaxScanAge) {
			scan.MaxAge = scan.Gate.MaxAge
		} else if scan.MaxAge != shortest {
			scan.MaxAge = 0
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
	policies := policiesOfLayers(matching, inLayer)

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

// GatesOfLayers returns the gates that some layers impose, with the ages that those layers alone give them.
func GatesOfLayers(matching []PolicyUse, inLayer func(pattern.Namespace) bool) []ScanGate {
	policies := policiesOfLayers(matching, inLayer)
	setGateAges(policies)
	return ScanGatesOf(policies)
}

func policiesOfLayers(matching []PolicyUse, inLayer func(pattern.Namespace) bool) []PolicyUse {
	isOutside := func(policy PolicyUse) bool { return !inLayer(policy.Namespace) }
	return slices.DeleteFunc(slices.Clone(matching), isOutside)
}
