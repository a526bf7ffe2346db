package fsm

import "pier/internal/pattern"

// ByPolicy is recorded in place of a user name when a retention policy deletes a tag. It can't be mistaken for a real
// user, because user names don't contain spaces.
const ByPolicy = "a policy"

// RetentionRule says which of the tags that match Tags are kept. The Keep fields mean the same as in Policy, but they
// see and count only those tags.
type RetentionRule struct {
	Tags pattern.TagList

	KeepLast     int
	KeepVersions int
	KeepUsed     uint32
	KeepTags     pattern.TagList

	// KeepAliases makes the rule judge whole images. It then keeps all tags of an image that it keeps, that has an
	// immutable tag, or that an index lists.
	KeepAliases bool `level:"4"`
}

var allTags = pattern.NewTagList("*")

func (r RetentionRule) isSet() bool {
	return r.KeepLast > 0 || r.KeepVersions > 0 || r.KeepUsed > 0 || len(r.KeepTags) > 0
}

// asPolicy returns a policy that has only the rule's Keep fields.
func (r RetentionRule) asPolicy() Policy {
	var policy Policy
	policy.setRuleForAllTags(r)
	return policy
}

// ruleForAllTags returns the policy's own Keep fields as a rule.
func (p Policy) ruleForAllTags() RetentionRule {
	return RetentionRule{
		Tags:         allTags,
		KeepLast:     p.KeepLast,
		KeepVersions: p.KeepVersions,
		KeepUsed:     p.KeepUsed,
		KeepTags:     p.KeepTags,
	}
}

func (p *Policy) setRuleForAllTags(rule RetentionRule) {
	p.KeepLast = rule.KeepLast
	p.KeepVersions = rule.KeepVersions
	p.KeepUsed = rule.KeepUsed
	p.KeepTags = rule.KeepTags
}

// HasRetention reports whether the policy has a retention rule, and may therefore delete tags.
func (p Policy) HasRetention() bool {
	return p.ruleForAllTags().isSet() || len(p.Retention) > 0
}

// RetentionRules returns all retention rules of the policy. Its own Keep fields, if any, come first as a rule for *.
func (p Policy) RetentionRules() []RetentionRule {
	if rule := p.ruleForAllTags(); rule.isSet() {
		return append([]RetentionRule{rule}, p.Retention...)
	}
	return p.Retention
}

// reduceToKeepTags removes everything from the policy's retention rules that isn't needed to keep tags by name.
func (p *Policy) reduceToKeepTags() {
	p.setRuleForAllTags(RetentionRule{KeepTags: p.KeepTags})

	var reduced []RetentionRule
	for _, rule := range p.Retention {
		if len(rule.KeepTags) > 0 {
			reduced = append(reduced, RetentionRule{Tags: rule.Tags, KeepTags: rule.KeepTags, KeepAliases: rule.KeepAliases})
		}
	}
	p.Retention = reduced
}
