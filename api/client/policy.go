package client

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"pier/internal/units"
)

// Policy has rules for the repositories of a pattern: NAME, PREFIX/** or **. A rule that is zero or empty is not set.
// If several policies match a repository, all their quotas apply. Each other rule comes from the policy with the
// longest pattern that sets the rule.
type Policy struct {
	Pattern string `json:"pattern"`
	// Undo is the time in which deleted and replaced images can be restored, such as 14d.
	Undo string `json:"undo,omitempty"`
	// Immutable has patterns of tags that can't be moved.
	Immutable []string `json:"immutable,omitempty"`
	Quota     int64    `json:"quota,omitempty"` // bytes
	// KeepLast keeps the tags of the N newest images, and KeepVersions those of the N highest releases. KeepUsed keeps
	// tags that were used within a time such as 30d. KeepTags keeps tags that match a pattern. If any of the four is
	// set, all other tags are deleted.
	KeepLast     int      `json:"keep_last,omitempty"`
	KeepVersions int      `json:"keep_versions,omitempty"`
	KeepUsed     string   `json:"keep_used,omitempty"`
	KeepTags     []string `json:"keep_tags,omitempty"`
	// SparseIndexes accepts an index although the repository lacks some of its platforms.
	SparseIndexes bool `json:"sparse_indexes,omitempty"`
	// Signers must all have signed an image, or only callers that may push can pull it.
	Signers []string `json:"signers,omitempty"`
	// SignedTags has patterns of tags that may point only at images with those signatures.
	SignedTags []string `json:"signed_tags,omitempty"`
	// Unset has the names of rules to drop, see RuleNames. It is only in requests.
	Unset []string `json:"unset,omitempty"`
	// Used is how many bytes the repositories use. It is only in answers.
	Used int64 `json:"used,omitempty"`
}

// RuleNames are the names of all rules, in the order in which they are shown.
var RuleNames = []string{
	"undo", "immutable", "quota", "keep-last", "keep-versions", "keep-used", "keep-tags", "sparse-indexes",
	"signers", "signed-tags",
}

// Rule is one rule of a policy, as text for people.
type Rule struct {
	Name    string   `json:"name"`
	Values  []string `json:"values"`  // only rules with patterns of tags or with signers have several
	Pattern string   `json:"pattern"` // of the policy
}

// Value returns the values, separated by spaces.
func (r Rule) Value() string { return strings.Join(r.Values, " ") }

func (r Rule) String() string { return r.Name + " " + r.Value() }

// RulesOf returns the rules that policies set.
func RulesOf(policies ...Policy) []Rule {
	out := []Rule{}
	for _, p := range policies {
		add := func(name string, set bool, values ...string) {
			if set {
				out = append(out, Rule{Name: name, Values: values, Pattern: p.Pattern})
			}
		}
		add("undo", p.Undo != "", p.Undo)
		add("immutable", len(p.Immutable) > 0, p.Immutable...)
		add("quota", p.Quota > 0, units.FormatSize(p.Quota))
		add("keep-last", p.KeepLast > 0, strconv.Itoa(p.KeepLast))
		add("keep-versions", p.KeepVersions > 0, strconv.Itoa(p.KeepVersions))
		add("keep-used", p.KeepUsed != "", p.KeepUsed)
		add("keep-tags", len(p.KeepTags) > 0, p.KeepTags...)
		add("sparse-indexes", p.SparseIndexes, "allowed")
		add("signers", len(p.Signers) > 0, p.Signers...)
		add("signed-tags", len(p.SignedTags) > 0, p.SignedTags...)
	}
	return out
}

// Describe returns the pattern and the rules on one line, such as "ci/** (keep-last 3, no quota)".
func (p Policy) Describe() string {
	var parts []string
	for _, r := range RulesOf(p) {
		parts = append(parts, r.String())
	}
	for _, name := range p.Unset {
		parts = append(parts, "no "+name)
	}
	if len(parts) == 0 {
		return p.Pattern
	}
	return p.Pattern + " (" + strings.Join(parts, ", ") + ")"
}

// RuleChange says how a change of a policy, or a new name, changes the rules for repositories.
type RuleChange struct {
	// Policies apply after the change. They are in the form of ExplainPolicy.
	Policies []Policy `json:"policies"`
	// Ended has the rules that no longer apply, and Began those that are new.
	Ended []Rule `json:"ended,omitempty"`
	Began []Rule `json:"began,omitempty"`
}

// CompareRules returns the change between two answers of ExplainPolicy.
func CompareRules(was, now []Policy) RuleChange {
	return RuleChange{Policies: now, Ended: subtract(was, now), Began: subtract(now, was)}
}

// subtract returns the rules of a, without the values that b has too.
func subtract(a, b []Policy) (out []Rule) {
	others := RulesOf(b...)
	for _, r := range RulesOf(a...) {
		r.Values = slices.DeleteFunc(slices.Clone(r.Values), func(value string) bool {
			return slices.ContainsFunc(others, func(o Rule) bool { return o.Name == r.Name && slices.Contains(o.Values, value) })
		})
		if len(r.Values) > 0 {
			out = append(out, r)
		}
	}
	return out
}

// PolicyResult says whether the policies keep a tag, and why.
type PolicyResult struct {
	Repository string    `json:"repository"`
	Tag        string    `json:"tag"`
	Pushed     time.Time `json:"pushed"`
	Pulled     time.Time `json:"pulled,omitzero"`
	Keep       bool      `json:"keep"`
	Reason     string    `json:"reason"`
}

// Inversion says that retention deletes a higher version of a repository, and keeps a lower one.
type Inversion struct {
	Repository string `json:"repository"`
	Deleted    string `json:"deleted"`
	Kept       string `json:"kept"`
}

// PolicyEffect is what a change of a policy does to the repositories of its pattern.
type PolicyEffect struct {
	RuleChange
	// Tags counts the tags that were looked at, and Deletes those of them that retention deletes.
	Tags    int `json:"tags"`
	Deletes int `json:"deletes"`
	// Incomplete says that there are more tags than were looked at.
	Incomplete bool `json:"incomplete,omitempty"`
	// Results has the first 1,000 tags that stay and the first 1,000 that go. Only TestPolicy fills it.
	Results []PolicyResult `json:"results"`
	// Inversions has one entry for each such repository, and at most 1,000.
	Inversions []Inversion `json:"inversions,omitempty"`
	// Checked counts the tags that need signatures, and Blocks those of them that lack one. Unsigned has the first 1,000
	// of these.
	Checked  int           `json:"checked,omitempty"`
	Blocks   int           `json:"blocks,omitempty"`
	Unsigned []UnsignedTag `json:"unsigned,omitempty"`
}

var (
	// ListPolicies lists all policies.
	ListPolicies = Call[None, []Policy]{Path: "/policies", Right: AdminUnlessOpen, Read: true}
	// SetPolicy changes the policy of a pattern in one step, or adds it. Rules that the request doesn't name stay.
	SetPolicy = Call[Policy, PolicyEffect]{Path: "/policy/set", Target: Policy.Describe}
	// RemovePolicy removes the policy of a pattern.
	RemovePolicy = Call[Policy, PolicyEffect]{Path: "/policy/remove", Target: Policy.Describe}
	// TestPolicy returns what SetPolicy would do. It changes nothing.
	TestPolicy = Call[Policy, PolicyEffect]{Path: "/policy/test", Target: Policy.Describe}
	// ExplainPolicy returns the policies that match a repository, the one with the longest pattern first. Each has only
	// the rules that apply.
	ExplainPolicy = Call[ListRequest, []Policy]{
		Path: "/policy/explain", Right: MayPull, Repo: ListRequest.repo, Read: true,
	}
)

// Hours parses Undo and KeepUsed into whole hours, rounded down, which is how a cluster stores them. A rule that isn't
// set has 0 hours. It returns an error if a duration is invalid or shorter than an hour.
func (p Policy) Hours() (undo, keepUsed uint32, err error) {
	undo, err = parseHours("undo", p.Undo)
	if err != nil {
		return 0, 0, err
	}

	keepUsed, err = parseHours("keep-used", p.KeepUsed)
	return undo, keepUsed, err
}

func parseHours(rule, text string) (uint32, error) {
	if text == "" {
		return 0, nil
	}

	duration, err := units.ParseDuration(text)
	if err != nil || duration < time.Hour {
		return 0, fmt.Errorf("%s %q: at least 1h, such as 24h or 14d", rule, text)
	}

	return uint32(duration / time.Hour), nil
}

// FormatHours returns the value of Policy.Undo or Policy.KeepUsed for a number of hours. It is empty for 0.
func FormatHours(hours uint32) string {
	if hours == 0 {
		return ""
	}

	return units.FormatDuration(time.Duration(hours) * time.Hour)
}
