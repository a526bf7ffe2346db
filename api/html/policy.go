package html

import (
	"time"

	"pier/api/client"
)

// Policy has the rules of a repository. A tag is deleted unless one of the four Keep rules keeps it. If they
// are all empty, no tag is deleted.
type Policy struct {
	Immutable     []string // patterns of tags
	KeepLast      int
	KeepVersions  int
	KeepUsed      time.Duration
	KeepTags      []string // patterns
	Quotas        []Quota
	SparseIndexes bool
	Signers       []string
	SignedTags    []string // patterns
}

// Quota bounds the bytes of all repositories of a pattern.
type Quota struct {
	Pattern     string
	Used, Limit int64
}

// Deletes reports whether old tags are deleted.
func (p Policy) Deletes() bool {
	return p.KeepLast > 0 || p.KeepVersions > 0 || p.KeepUsed > 0 || len(p.KeepTags) > 0
}

// PolicyRow is the policy of a pattern.
type PolicyRow struct {
	Pattern string
	Rules   []client.Rule
}

// Policies lists all policies.
type Policies struct {
	Rows      []PolicyRow
	MayChange bool
}

// PolicyForm is the page that edits the policy of a pattern. Values has the text of each rule by its name.
type PolicyForm struct {
	Pattern string
	Values  map[string]string
	Failure string   // why there is no preview
	Preview *Preview // nil until the visitor asks for it
}

// Preview shows what a change of a policy would do. Its Results hold only tags that would be deleted.
type Preview struct {
	client.PolicyEffect
	// Changes holds the new text of each rule that the form changes. An empty text removes the rule.
	Changes map[string]string
}

func (Policies) page() string   { return "policies" }
func (PolicyForm) page() string { return "policy-form" }
