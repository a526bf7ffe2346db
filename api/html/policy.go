package html

import (
	"time"

	"pier/api/client"
)

// Policy holds the combined policy rules that apply to a repository. See client.Policy for the meaning of each rule.
type Policy struct {
	// Deletes is set if the policy has a retention rule, and therefore deletes old tags.
	Deletes bool
	// Immutable holds the patterns of immutable tags.
	Immutable []string

	// These are the retention rules. If any of them is set, tags that no rule keeps are deleted. KeepTags holds patterns.
	KeepLast     int
	KeepVersions int
	KeepUsed     time.Duration
	KeepTags     []string
	// Scoped holds the retention rules for some tags. KeepsOthers is set if no rule selects all tags.
	Scoped      []RetentionRule
	KeepsOthers bool

	Quotas        []Quota
	SparseIndexes bool

	Signers []string
	// SignedTags holds the patterns of tags that may only point at signed images.
	SignedTags []string
}

// RetentionRule says which of the tags that match Tags are kept.
type RetentionRule struct {
	Tags         []string
	KeepLast     int
	KeepVersions int
	KeepUsed     time.Duration
	KeepTags     []string
}

// Quota limits the combined size of the repositories that match a pattern. Used and Limit are in bytes.
type Quota struct {
	Pattern     string
	Used, Limit int64
	// Mirrored is the size in bytes of the content from upstreams, which Used doesn't include.
	Mirrored int64
	// UsageHidden is set if the visitor may see only the limit.
	UsageHidden bool
}

// PolicyRow is a row on the Policies page, with the rules that are set for one repository pattern.
type PolicyRow struct {
	Pattern   string
	Namespace string
	Rules     []client.Rule
}

// Policies is the page that lists all policies.
type Policies struct {
	Rows      []PolicyRow
	MayChange bool
}

// PolicyForm is the page for editing the policy of a repository pattern.
type PolicyForm struct {
	Pattern string
	// Values maps the name of each rule to the text in its form field.
	Values map[string]string
	// Failure is the error message if the values were rejected, in which case there is no preview.
	Failure string
	// Preview is nil until the visitor requests a preview.
	Preview *Preview
}

// Preview shows what a policy change would do. Its Results hold only tags that would be deleted.
type Preview struct {
	client.PolicyEffect
	// Changes maps the name of each changed rule to its new value. An empty string removes the rule.
	Changes map[string]string
}

func (Policies) page() string   { return "policies" }
func (PolicyForm) page() string { return "policy-form" }
