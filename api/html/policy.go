package html

import "time"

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

// Rule is a rule as `pier policy` prints it.
type Rule struct{ Name, Value string }

// PolicyRow is the policy of a pattern.
type PolicyRow struct {
	Pattern string
	Rules   []Rule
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

// Preview is what a change of a policy would do.
type Preview struct {
	Changes      map[string]string // the rules that the form changes; an empty text drops a rule
	Ended, Began []Rule
	// Tags counts the tags that were looked at, and Deletes those that would go. Going has the first of these.
	Tags, Deletes int
	Incomplete    bool // there are more tags than were looked at
	Going         []Going
	Inversions    []Inversion
	// Checked counts the tags that need signatures, and Blocks those that lack one. Unsigned has the first of these.
	Checked, Blocks int
	Unsigned        []Tag
}

// Going is a tag that retention would delete.
type Going struct {
	Repository, Tag string
	Pushed, Pulled  time.Time
}

// Inversion says that a higher version of a repository would be deleted, and a lower one kept.
type Inversion struct{ Repository, Deleted, Kept string }

func (Policies) page() string   { return "policies" }
func (PolicyForm) page() string { return "policy-form" }
