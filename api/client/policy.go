package client

import "time"

// Policy has rules for the repositories of a pattern: NAME, PREFIX/** or **. If several policies match a repository,
// all their quotas apply. Each other rule comes from the policy with the longest pattern that sets the rule.
type Policy struct {
	Pattern string `json:"pattern"`
	// Undo is the time in which deleted and replaced images can be restored, such as 14d.
	Undo string `json:"undo,omitempty"`
	// Immutable has patterns of tags that can't be moved.
	Immutable []string `json:"immutable,omitempty"`
	Quota     int64    `json:"quota,omitempty"` // bytes
	// KeepLast keeps the tags of the N newest images. KeepUsed keeps tags that were used within a time such as 30d.
	// KeepTags keeps tags that match a pattern. If any of the three is set, all other tags are deleted.
	KeepLast int      `json:"keep_last,omitempty"`
	KeepUsed string   `json:"keep_used,omitempty"`
	KeepTags []string `json:"keep_tags,omitempty"`
	// Used is how many bytes the repositories use. It is only in answers.
	Used int64 `json:"used,omitempty"`
}

func (p Policy) target() string { return p.Pattern }

// PolicyResult says whether a policy keeps a tag, and why.
type PolicyResult struct {
	Repository string    `json:"repository"`
	Tag        string    `json:"tag"`
	Pushed     time.Time `json:"pushed"`
	Pulled     time.Time `json:"pulled,omitzero"`
	Keep       bool      `json:"keep"`
	Reason     string    `json:"reason"`
}

// PolicyTest counts the tags that were looked at, and those of them that a policy would delete. Results has only the
// first 1,000 tags.
type PolicyTest struct {
	Tags    int            `json:"tags"`
	Deletes int            `json:"deletes"`
	Results []PolicyResult `json:"results"`
}

var (
	// ListPolicies lists all policies.
	ListPolicies = Call[None, []Policy]{Path: "/policies", Right: AdminUnlessOpen, Read: true}
	// SetPolicy adds a policy, or replaces the one of the same pattern.
	SetPolicy = Call[Policy, None]{Path: "/policy/set", Target: Policy.target}
	// RemovePolicy removes the policy of a pattern.
	RemovePolicy = Call[Policy, None]{Path: "/policy/remove", Target: Policy.target}
	// TestPolicy returns what a policy would delete. It changes nothing.
	TestPolicy = Call[Policy, PolicyTest]{Path: "/policy/test"}
	// ExplainPolicy returns the policies that match a repository, the one with the longest pattern first.
	ExplainPolicy = Call[ListRequest, []Policy]{
		Path: "/policy/explain", Right: MayPull, Repo: ListRequest.repo, Read: true,
	}
)
