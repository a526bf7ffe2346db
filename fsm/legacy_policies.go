package fsm

import (
	"cmp"
	"slices"
)

// EditPolicy has replaced DeletePolicy, and PutPolicy as a command by itself. Both still occur in the logs of versions
// 0.1.0 and 0.2.0, and must keep producing the same state as in those versions.

func (cmd PutPolicy) apply(c *change) (Result, error) {
	return c.editPolicy(EditPolicy{Put: cmd})
}

// DeletePolicy removes a policy, and returns a PolicyResult. The command is refused with ErrPolicyUnknown if no policy
// has this pattern.
type DeletePolicy struct {
	Pattern string
}

func (cmd DeletePolicy) apply(c *change) (Result, error) {
	return c.editPolicy(EditPolicy{Put: PutPolicy{Policy: Policy{Pattern: cmd.Pattern}}, Remove: true})
}

// overrideProtections prepares policies for merge as the levels below 6 require, at which protections don't add up
// within a layer. It clears what a longer pattern replaces, and gives all gates the same age.
func overrideProtections(policies []PolicyUse) {
	for i := range policies {
		policy := &policies[i].Policy
		if isRetentionReplaced(policies, i) {
			policy.setRuleForAllTags(RetentionRule{})
			policy.Retention = nil
		}

		for _, specific := range policies[:i] {
			if specific.Namespace == policy.Namespace {
				policy.clearProtectionsOf(specific.Policy)
			}
		}
	}

	if !slices.ContainsFunc(policies, func(policy PolicyUse) bool { return policy.Scan.hasGate() }) {
		return
	}

	age := cmp.Or(merge(slices.Clone(policies)).Scan.MaxAge, DefaultMaxScanAge)
	for i := range policies {
		if scan := &policies[i].Scan; scan.hasGate() {
			scan.Gate.MaxAge = age
		}
	}
}

// clearProtectionsOf clears each kind of protection that another policy has too.
func (p *Policy) clearProtectionsOf(other Policy) {
	if len(other.Immutable) > 0 {
		p.Immutable = nil
	}
	if len(other.Signers) > 0 {
		p.Signers = nil
	}
	if len(other.SignedTags) > 0 {
		p.SignedTags = nil
	}
	if other.Scan.hasGate() {
		p.Scan.Gate = ScanGate{}
	}
}
