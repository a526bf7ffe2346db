package images

import (
	"slices"

	"pier/fsm"
	"pier/internal/pattern"
)

// IdleRule is a retention rule that can never delete a tag, because other rules protect all tags that it selects.
type IdleRule struct {
	Policy fsm.Policy
	Tags   pattern.TagList
	// IsImmutable is true if all those tags are immutable, and false if a broader policy's keep-tags spares some.
	IsImmutable bool
}

// IdleRules returns, for each change of a plan, the rules that are idle after it. These are the policy's own rules if
// the change sets any, and those of the same or narrower patterns that the change makes idle. It fails only if the
// state can't be read.
func (i *Images) IdleRules(plan PolicyPlan) ([][]IdleRule, error) {
	state := i.Catalog.state
	stored, err := state.Policies()
	if err != nil {
		return nil, err
	}
	stored = slices.DeleteFunc(stored, func(policy fsm.PolicyUse) bool { return !policy.HasRetention() })

	idle := make([][]IdleRule, len(plan.Changes))
	reported := make(map[string]bool)

	for n, change := range plan.Changes {
		if change.Refusal == nil && change.Edit.Requested().HasRetention() {
			reported[change.Now.Key()] = true
			if idle[n], err = idleRulesOf(state, plan.After, change.Now); err != nil {
				return nil, err
			}
		}
	}

	for _, policy := range stored {
		around := plan.changesAround(policy.Pattern)
		if len(around) == 0 || reported[policy.Key()] {
			continue
		}

		rules, err := newlyIdleRules(state, plan, policy.Policy)
		if err != nil {
			return nil, err
		}
		idle[around[0]] = append(idle[around[0]], rules...)
	}
	return idle, nil
}

func newlyIdleRules(state *fsm.State, plan PolicyPlan, policy fsm.Policy) ([]IdleRule, error) {
	before, err := idleRulesOf(state, plan.Before, policy)
	if err != nil {
		return nil, err
	}

	wasIdle := func(rule IdleRule) bool {
		return slices.ContainsFunc(before, func(old IdleRule) bool { return old.Tags.Equal(rule.Tags) })
	}

	after, err := idleRulesOf(state, plan.After, policy)
	return slices.DeleteFunc(after, wasIdle), err
}

// idleRulesOf returns the idle rules that the policy with the same key as id has in a draft.
func idleRulesOf(state *fsm.State, draft fsm.Draft, id fsm.Policy) ([]IdleRule, error) {
	applied, rules, err := state.PoliciesWith(draft, id.Pattern)
	own := slices.IndexFunc(applied, func(policy fsm.PolicyUse) bool { return policy.Key() == id.Key() })
	if own < 0 {
		return nil, err
	}

	var idle []IdleRule
	for _, rule := range applied[own].RetentionRules() {
		protected := rules.Immutable
		for _, spared := range rules.Spared {
			if spared.Tags.Covers(rule.Tags) {
				protected = protected.Union(spared.KeepTags)
			}
		}

		// A rule that keeps all its tags by name is meant to delete nothing.
		if protected.Covers(rule.Tags) && !rule.KeepTags.Covers(rule.Tags) {
			isImmutable := rules.Immutable.Covers(rule.Tags)
			idle = append(idle, IdleRule{Policy: applied[own].Policy, Tags: rule.Tags, IsImmutable: isImmutable})
		}
	}
	return idle, nil
}
