package images

import (
	"slices"

	"pier/fsm"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// checkKeepsSafeguards refuses a new name under which a repository would escape a rule that the caller may not loosen.
func (g *Gate) checkKeepsSafeguards(caller propose.Caller, oldName, newName oci.Repo) error {
	before, err := g.state.MatchingPolicies(string(oldName))
	if err != nil {
		return err
	}

	after, err := g.state.MatchingPolicies(string(newName))
	if err != nil {
		return err
	}

	layers := []pattern.Namespace{""}
	for _, policy := range before {
		layers = append(layers, policy.Namespace)
	}
	slices.Sort(layers)

	for _, layer := range slices.Compact(layers) {
		if caller.Permissions.MayLoosen(layer, oldName) {
			continue
		}

		// A rule of an inner layer is no substitute, because its owner could remove it after the rename.
		binds := func(other pattern.Namespace) bool { return other.Includes(layer) }
		if rule := loosenedRule(before, after, binds); rule != "" {
			return model.Blame("name", refuse(Forbidden, "the name %s would loosen the %s rule that %s have set for %s; "+
				"choose a name with the same rules, or ask them to rename it", newName, rule, managersOf(layer), oldName))
		}
	}
	return nil
}

// loosenedRule compares the policies of two names in some layers. It returns the name of a rule that is looser for the
// second name, or "" if there is none.
func loosenedRule(before, after []fsm.PolicyUse, inLayer func(pattern.Namespace) bool) string {
	old := fsm.Safeguards(before, inLayer)
	now := fsm.Safeguards(after, inLayer)

	// Leaving a quota is fine only for another one that is no larger, and that didn't apply before.
	entered := fsm.Safeguards(policiesOnlyIn(after, before), inLayer).Quota
	left := fsm.Safeguards(policiesOnlyIn(before, after), inLayer).Quota

	switch {
	case !now.Immutable.Covers(old.Immutable):
		return "immutable"
	case !pattern.CoversAll(now.Signers, old.Signers):
		return "signers"
	case !now.SignedTags.Covers(old.SignedTags):
		return "signed-tags"
	case !keepsNamedTags(before, after, inLayer):
		return "keep-tags"
	case !keepsGates(before, after, inLayer):
		return "scanned-tags"
	case now.Scan.MaxAge > old.Scan.MaxAge:
		return "max-scan-age"
	case now.Undo < old.Undo:
		return "undo"
	case max(now.KeepUntagged, now.Undo) < old.KeepUntagged:
		return "keep-untagged" // The default is no substitute, because an owner can replace it with any period.
	case left != 0 && (entered == 0 || entered > left):
		return "quota"
	}
	return ""
}

// keepsNamedTags reports whether some layers still protect all tags that they have kept by name.
func keepsNamedTags(before, after []fsm.PolicyUse, inLayer func(pattern.Namespace) bool) bool {
	now := fsm.Safeguards(after, inLayer)
	successors := slices.Concat(now.RetentionRules(), now.Spared)

	isLost := func(old fsm.RetentionRule) bool {
		keeps := func(rule fsm.RetentionRule) bool {
			return rule.Tags.Covers(old.Tags) && rule.KeepTags.Covers(old.KeepTags)
		}
		return !now.Immutable.Covers(old.KeepTags) && !slices.ContainsFunc(successors, keeps)
	}

	old := fsm.Safeguards(before, inLayer)
	return !slices.ContainsFunc(slices.Concat(old.RetentionRules(), old.Spared), isLost)
}

// keepsGates reports whether each gate of some layers has a successor that is at least as strict.
func keepsGates(before, after []fsm.PolicyUse, inLayer func(pattern.Namespace) bool) bool {
	successors := fsm.GatesOfLayers(after, inLayer)
	isLost := func(old fsm.ScanGate) bool { return !hasGateAsStrictAs(successors, old) }
	return !slices.ContainsFunc(fsm.GatesOfLayers(before, inLayer), isLost)
}

// hasGateAsStrictAs reports whether one of the gates is certain to refuse whatever another gate refuses.
func hasGateAsStrictAs(gates []fsm.ScanGate, other fsm.ScanGate) bool {
	isNewlyTrusted := func(name string) bool { return !slices.Contains(other.Trusted, name) }

	return slices.ContainsFunc(gates, func(gate fsm.ScanGate) bool {
		return gate.Namespace.Includes(other.Namespace) &&
			gate.Tags.Covers(other.Tags) &&
			gate.MaxAge <= other.MaxAge &&
			slices.Index(fsm.Severities, gate.FailOn) >= slices.Index(fsm.Severities, other.FailOn) &&
			(other.Fixable || !gate.Fixable) &&
			(other.AllowUnknown || !gate.AllowUnknown) &&
			!slices.ContainsFunc(gate.Trusted, isNewlyTrusted)
	})
}

func policiesOnlyIn(policies, others []fsm.PolicyUse) []fsm.PolicyUse {
	return slices.DeleteFunc(slices.Clone(policies), func(policy fsm.PolicyUse) bool {
		return slices.ContainsFunc(others, func(other fsm.PolicyUse) bool { return other.Key() == policy.Key() })
	})
}
