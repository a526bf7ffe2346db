package images

import (
	"slices"

	"pier/fsm"
	"pier/internal/model"
	"pier/internal/units"
)

// These checks refuse a change of one policy that would weaken another policy on the side.

// checkKeepsGateAges refuses to give a gate to a policy whose scan age has shortened the gates of broader policies. The
// age would belong to the new gate alone, and the others would accept older scans than they do now.
func checkKeepsGateAges(state *fsm.State, change PolicyChange, plan PolicyPlan) error {
	was, now := change.Was.Scan, change.Now.Scan
	if len(was.Gate.Tags) > 0 || len(now.Gate.Tags) == 0 || was.MaxAge == 0 || now.MaxAge == 0 {
		return nil
	}

	before, err := state.MatchingPoliciesWith(plan.Before, change.Now.Pattern)
	if err != nil {
		return err
	}

	after, err := state.MatchingPoliciesWith(plan.After, change.Now.Pattern)
	if err != nil {
		return err
	}
	gates := fsm.ScanGatesOf(after)

	for _, old := range fsm.ScanGatesOf(before) {
		n, isEdited := plan.changed[old.Pattern]
		isEdited = isEdited && plan.Changes[n].Now.Namespace == old.Namespace

		acceptsOlder := slices.ContainsFunc(gates, func(gate fsm.ScanGate) bool {
			return gate.Pattern == old.Pattern && gate.Namespace == old.Namespace && gate.MaxAge > old.MaxAge
		})
		if acceptsOlder && !isEdited && !hasGateAsStrictAs(gates, old) {
			return model.Blame("scanned-tags", refuse(Conflict,
				"the max-scan-age of %s limits the gate of %s to %s, and would then apply only to the new gate; "+
					"if you want that, unset max-scan-age first, and set it again together with the gate",
				change.Now.Pattern, old.Pattern, units.FormatDuration(old.Age())))
		}
	}
	return nil
}

// checkKeepsSigners refuses an exception that would leave the signed tags of another policy without a signer.
func checkKeepsSigners(state *fsm.State, change PolicyChange, plan PolicyPlan) error {
	if len(change.Now.Signers) == 0 || slices.Equal(change.Was.Except, change.Now.Except) {
		return nil
	}

	stored, err := state.Policies()
	if err != nil {
		return err
	}

	for _, exception := range change.Now.Except {
		if slices.Contains(change.Was.Except, exception) {
			continue
		}

		names := []string{exception}
		for _, policy := range stored {
			if len(policy.SignedTags) > 0 && fsm.PatternCovers(exception, policy.Pattern) {
				names = append(names, policy.Pattern)
			}
		}

		for _, name := range names {
			if err := checkHasSigners(state, plan.After, name); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkHasSigners returns a *RequestError if a draft gives a policy pattern signed tags, but no signer.
func checkHasSigners(state *fsm.State, draft fsm.Draft, name string) error {
	matching, err := state.MatchingPoliciesWith(draft, name)
	i := slices.IndexFunc(matching, func(policy fsm.PolicyUse) bool { return len(policy.SignedTags) > 0 })
	if i < 0 || len(fsm.SignerRuleOf(matching).Signers) > 0 {
		return err
	}

	return model.Blame("except", refuse(Conflict,
		"the exception would leave the signed-tags of the policy for %s without a signer in %s; "+
			"first give that policy signers of its own or the same exception, or unset its signed-tags",
		matching[i].Key(), name))
}
