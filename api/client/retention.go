package client

import (
	"slices"
	"strings"
)

// RetentionRule is a retention rule that is limited to some tags. It sees and counts only those tags. In a request, it
// updates the policy's rule with the same set of `tags`. A rule that is left without a `keep_` field is removed.
type RetentionRule struct {
	// Tags lists the tag patterns that select the rule's tags, such as `pr-*`.
	Tags []string `json:"tags"`
	// KeepLast is the number of newest images whose selected tags are kept in each repository.
	KeepLast int `json:"keep_last,omitempty"`
	// KeepVersions is the number of highest release versions whose selected tags are kept in each repository.
	KeepVersions int `json:"keep_versions,omitempty"`
	// KeepUsed keeps the selected tags that were used within this duration, such as `30d`.
	KeepUsed string `json:"keep_used,omitempty"`
	// KeepTags keeps the selected tags that match any of these tag patterns.
	KeepTags []string `json:"keep_tags,omitempty"`
	// KeepAliases makes the rule keep all tags of an image that it keeps, that has an immutable tag, or that an
	// index lists.
	KeepAliases *bool `json:"keep_aliases,omitempty"`
	// Unset names the fields to remove, spelled with hyphens, such as `keep-last`. It is used only in requests.
	Unset []string `json:"unset,omitempty"`
}

func (*RetentionRule) receiveEmpty(field string) error {
	if slices.Contains(KeepNames, ruleOf(field)) {
		return emptyRuleError(field)
	}
	return nil
}

// RemoveRetentionRule returns the entry of a request's Retention that removes the rule for some tags.
func RemoveRetentionRule(tags []string) RetentionRule {
	return RetentionRule{Tags: tags, Unset: KeepNames}
}

// Scope returns the rule's tag patterns in a canonical form, which identifies the rule within its policy.
func (r RetentionRule) Scope() string {
	return strings.Join(slices.Compact(slices.Sorted(slices.Values(r.Tags))), " ")
}

// String returns the rule on one line, such as "pr-* (keep-last 3)".
func (r RetentionRule) String() string {
	if r.KeepAliases != nil && *r.KeepAliases {
		return r.Scope() + " with aliases" + r.Unscoped().Describe()
	}
	return r.Scope() + r.Unscoped().Describe()
}

// Unscoped returns a policy that applies the rule to all tags.
func (r RetentionRule) Unscoped() Policy {
	return Policy{
		KeepLast:     r.KeepLast,
		KeepVersions: r.KeepVersions,
		KeepUsed:     r.KeepUsed,
		KeepTags:     r.KeepTags,
		Unset:        r.Unset,
	}
}

// ScopedTo is the inverse of RetentionRule.Unscoped: it limits the policy's Keep fields and Unset to some tags.
func (p Policy) ScopedTo(tags []string) RetentionRule {
	return RetentionRule{
		Tags:         tags,
		KeepLast:     p.KeepLast,
		KeepVersions: p.KeepVersions,
		KeepUsed:     p.KeepUsed,
		KeepTags:     p.KeepTags,
		Unset:        p.Unset,
	}
}

// IsRetention reports whether the rule is a part of a retention rule.
func (r Rule) IsRetention() bool {
	return slices.Contains(KeepNames, r.Name) || r.Name == "keep-aliases"
}

// IdleRule is a retention rule that can never delete a tag, because other rules protect all tags that it selects.
type IdleRule struct {
	PolicyKey
	// Tags lists the tag patterns that select the rule's tags.
	Tags []string `json:"tags"`
	// Immutable is true if all those tags are immutable, and false if the `keep_tags` of a broader policy spares some.
	Immutable bool `json:"immutable,omitempty"`
}

// String says that the rule is idle, and why.
func (r IdleRule) String() string {
	reason := "immutable"
	if !r.Immutable {
		reason = "immutable or kept by a broader policy's keep-tags"
	}

	return "the retention rule of " + r.Pattern + " can never delete anything, because all tags that match " +
		strings.Join(r.Tags, " ") + " are " + reason
}

// NeedsConfirmation reports whether a change that TestPolicy has previewed deletes or blocks tags that the current
// policies don't, or removes untagged images earlier. If the preview is incomplete, any change of the rules might.
func (e PolicyEffect) NeedsConfirmation() bool {
	isUncertain := e.Incomplete && len(e.Began)+len(e.Ended) > 0
	return isUncertain || e.Deletes > e.DeletedAnyway || e.Blocks > e.BlockedAnyway || e.Untagged.Total() > 0
}

// MayDelete reports whether retention could delete more tags after the change. It considers only the rules, and is
// meant for the changes that TestPolicy can't preview.
func (c RuleChange) MayDelete() bool {
	keepsTags := func(rule Rule) bool { return rule.IsRetention() || rule.Name == "immutable" }

	hasRetention := slices.ContainsFunc(RulesOf(c.Policies...), Rule.IsRetention)
	return hasRetention && (slices.ContainsFunc(c.Began, Rule.IsRetention) || slices.ContainsFunc(c.Ended, keepsTags))
}

// MayBlock reports whether images need a further signature after the change.
func (c RuleChange) MayBlock() bool {
	return slices.ContainsFunc(c.Began, func(rule Rule) bool { return rule.Name == "signers" })
}

// PreviewRename returns how the new name would change the repository's rules. explain must call ExplainPolicy, and
// PreviewRename returns its errors.
func (r RepositoryRequest) PreviewRename(
	explain func(AppliedPoliciesRequest) ([]Policy, error),
) (RuleChange, error) {
	before, err := explain(AppliedPoliciesRequest{Repository: r.Repository})
	if err != nil {
		return RuleChange{}, err
	}

	after, err := explain(AppliedPoliciesRequest{Repository: r.To})
	if err != nil {
		return RuleChange{}, err
	}
	return CompareRules(before, after), nil
}
