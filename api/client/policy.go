package client

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"pier/internal/pattern"
)

// Policy sets rules for the repositories that match a pattern. If several policies match a repository, their immutable
// tags, signers, signed tags, gates, `keep_tags` and quotas all apply. Any other rule comes from the longest pattern
// that sets it, but a namespace can only tighten the administrators' periods. `keep_last`, `keep_versions`,
// `keep_used` and `keep_tags` form a retention rule for all tags, and `retention` holds rules for some tags. A tag that
// a rule selects is deleted unless any rule keeps it, or it is immutable or in use. A response omits the rules that
// aren't set. In a request, `false` or an empty `trust` removes its rule. Any other empty or zero rule is refused; name
// it in `unset` instead.
type Policy struct {
	// Pattern is a repository name, `PREFIX/**` or `**`. Policies accept no other wildcards.
	Pattern string `json:"pattern"`
	// Namespace is the namespace whose owners manage the policy. It is empty for a policy of the administrators. In an
	// owner's request, it defaults to the owner's namespace.
	Namespace string `json:"namespace,omitempty"`
	// Undo is how long deleted and replaced images can be restored, such as `14d`. It is rounded down to whole hours,
	// and must be at least `1h`.
	Undo string `json:"undo,omitempty"`
	// KeepUntagged is how long an image is kept after a push has replaced it, after it was pushed by digest, or after
	// its last pull: `forever`, which is the default, or a duration of at least `1h`, such as `30d`. The image stays at
	// least for the undo period. The rule doesn't apply to mirrored repositories.
	KeepUntagged string `json:"keep_untagged,omitempty"`
	// Immutable lists tag patterns. A matching tag can't be moved to another image.
	Immutable []string `json:"immutable,omitempty"`
	// Quota limits the combined size of the matching repositories, in bytes.
	Quota int64 `json:"quota,omitempty" api:"size"`
	// KeepLast is the number of newest images whose tags are kept in each repository.
	KeepLast int `json:"keep_last,omitempty"`
	// KeepVersions is the number of highest release versions whose tags are kept in each repository.
	KeepVersions int `json:"keep_versions,omitempty"`
	// KeepUsed keeps tags that were used within this duration, such as `30d`. It is rounded down to whole hours, and
	// must be at least `1h`.
	KeepUsed string `json:"keep_used,omitempty"`
	// KeepTags keeps tags that match any of these tag patterns.
	KeepTags []string `json:"keep_tags,omitempty"`
	// Retention lists the retention rules that are limited to some tags. A request changes only the rules that it lists.
	Retention []RetentionRule `json:"retention,omitempty"`
	// SparseIndexes allows pushing a multi-platform index even if the repository lacks some of its platforms.
	SparseIndexes bool `json:"sparse_indexes,omitempty"`
	// Signers names the signers that must all have signed an image. Until they have, container runtimes and callers
	// that may not push can't pull the image.
	Signers []string `json:"signers,omitempty"`
	// SignedTags lists tag patterns. A matching tag may point only at an image that all required signers have signed.
	SignedTags []string `json:"signed_tags,omitempty"`
	// ScannedTags lists tag patterns. A matching tag can be set only on an image that has a recent, complete scan
	// without an open finding of the severity `fail_on`. It forms a gate with the next four rules, which are
	// unset together with it.
	ScannedTags []string `json:"scanned_tags,omitempty"`
	// FailOn is the lowest severity that `scanned_tags` refuses: `critical`, `high`, `medium`, `low` or `unknown`.
	FailOn string `json:"fail_on,omitempty"`
	// Fixable makes `scanned_tags` ignore the findings that have no fix.
	Fixable bool `json:"fixable,omitempty"`
	// AllowUnknown makes `scanned_tags` accept images that the scanner couldn't assess.
	AllowUnknown bool `json:"allow_unknown,omitempty"`
	// Trust lists up to 20 accounts, or `upstream:NAME`, whose VEX statements `scanned_tags` also honors.
	Trust []string `json:"trust,omitempty"`
	// MaxScanAge is how long a scan counts as recent, in whole hours. The default is `7d`. A gate uses the age
	// of its own policy, or else the shortest one of any matching policy, and at most the default.
	MaxScanAge string `json:"max_scan_age,omitempty"`
	// Except lists up to 100 repository names, or patterns of the form `PREFIX/**`, within `pattern`. No rule of this
	// policy applies to them.
	Except []string `json:"except,omitempty"`
	// Unset names the rules to remove, spelled with hyphens, such as `keep-last`. It is used only in requests.
	Unset []string `json:"unset,omitempty"`
	// Used is the storage that the matching repositories occupy, in bytes.
	Used int64 `json:"used,omitempty" api:"output"`
	// Mirrored is the part of `used` that comes from upstreams, and that doesn't count against pushes.
	Mirrored int64 `json:"mirrored,omitempty" api:"output"`
	// UsageHidden is true if `used` and `mirrored` are left out, because they include other teams' repositories.
	UsageHidden bool `json:"usage_hidden,omitempty" api:"output"`
	// SwitchedOff names the ExceptionRules that the user has set to false or empty, instead of omitting them.
	SwitchedOff []string `json:"-"`
}

func (p *Policy) receiveEmpty(field string) error {
	rule := ruleOf(field)

	switch {
	case slices.Contains(ExceptionRules, rule):
		p.Unset = append(p.Unset, rule)
		p.SwitchedOff = append(p.SwitchedOff, rule)
		return nil
	case slices.Contains(RuleNames, rule):
		return emptyRuleError(field)
	case field == "retention":
		return errors.New(`retention can't be empty; to remove a rule, list it with its "tags" and "unset"`)
	default:
		return nil
	}
}

// CheckSwitchedOff returns an error if a rule in SwitchedOff is still set by one of the policies that would apply. The
// options of other gates don't matter if the policy has a gate of its own.
func (p Policy) CheckSwitchedOff(applied ...Policy) error {
	hasOwnGate := slices.ContainsFunc(applied, func(other Policy) bool {
		isOwn := other.Pattern == p.Pattern && (p.Namespace == "" || other.Namespace == p.Namespace)
		return isOwn && len(other.ScannedTags) > 0
	})

	for _, rule := range RulesOf(applied...) {
		if hasOwnGate && rule.Name != "sparse-indexes" {
			continue
		}
		if slices.Contains(p.SwitchedOff, rule.Name) {
			return fmt.Errorf("%s would still apply, because the policy for %s sets it; change that policy",
				rule.Name, rule.Source())
		}
	}
	return nil
}

// ruleOf returns the name of the rule that a JSON field sets.
func ruleOf(field string) string { return strings.ReplaceAll(field, "_", "-") }

func emptyRuleError(field string) error {
	return fmt.Errorf(`%s can't be empty, zero or unlimited; to remove the rule, send "unset": [%q]`, field, ruleOf(field))
}

// PolicyKey identifies a policy.
type PolicyKey struct {
	// Pattern is the policy's pattern.
	Pattern string `json:"pattern"`
	// Namespace is empty for a policy of the administrators. In an owner's request, it defaults to their namespace.
	Namespace string `json:"namespace,omitempty"`
}

func (k PolicyKey) target() string { return k.Pattern }

// Key returns what identifies the policy.
func (p Policy) Key() PolicyKey { return PolicyKey{Pattern: p.Pattern, Namespace: p.Namespace} }

// NeedsAccessControl reports whether the policy sets a rule that has no effect while everyone may push.
func (p Policy) NeedsAccessControl() bool {
	return slices.ContainsFunc(p.Fields(), func(field RuleField) bool { return field.Is(Guard) && field.IsSet() })
}

// AppliedPoliciesRequest asks which policies apply to a repository.
type AppliedPoliciesRequest struct {
	// Repository is the name of the repository, which needn't exist. Without it, an administrator gets the policies for
	// `**`.
	Repository string `json:"repository,omitempty"`
}

func (r AppliedPoliciesRequest) repo() string { return r.Repository }

// PolicyTest asks what a change of a policy would do.
type PolicyTest struct {
	Policy
	// Remove previews `/policy/remove` instead of `/policy/set`. The request must then have no rules.
	Remove bool `json:"remove,omitempty"`
	// WithoutLists names in-use lists to disregard, as if they had been removed.
	WithoutLists []string `json:"without_lists,omitempty"`
}

// Rule is one rule of a policy, formatted for display.
type Rule struct {
	// Name identifies the rule, such as `keep-last`.
	Name string `json:"name"`
	// Values holds the rule's value. Only rules that list tag patterns or names can have more than one.
	Values []string `json:"values"`
	// Pattern is the repository pattern of the policy that sets the rule.
	Pattern string `json:"pattern"`
	// Namespace is the namespace that the policy belongs to, if any.
	Namespace string `json:"namespace,omitempty"`
	// Tags lists the tag patterns to which a retention rule is limited, if any.
	Tags []string `json:"tags,omitempty"`
}

// Value returns the rule's values, separated by spaces, and the tags to which it is limited, as in "3 for pr-*".
func (r Rule) Value() string { return strings.Join(r.Values, " ") + forTags(r.Tags) }

// Key identifies the rule within its policy, as in "quota" or "keep-last for pr-*".
func (r Rule) Key() string { return r.Name + forTags(r.Tags) }

// Source names the policy that sets the rule, in the same way as Policy.Label.
func (r Rule) Source() string { return Policy{Pattern: r.Pattern, Namespace: r.Namespace}.Label() }

func forTags(tags []string) string {
	if len(tags) == 0 {
		return ""
	}
	return " for " + strings.Join(tags, " ")
}

// Label returns the policy's pattern, followed by its namespace if it has one, as in "team/** in namespace team".
func (p Policy) Label() string {
	if p.Namespace == "" {
		return p.Pattern
	}
	return p.Pattern + " in namespace " + p.Namespace
}

// String returns the rule's name followed by its values, such as "keep-last 3".
func (r Rule) String() string { return r.Name + " " + r.Value() }

// RulesOf returns the rules that the given policies set, formatted for display. Each policy's rules are in the order
// of RuleNames, followed by its scoped retention rules.
func RulesOf(policies ...Policy) []Rule {
	rules := []Rule{}
	for _, p := range policies {
		for _, field := range p.Fields() {
			if field.IsSet() {
				rules = append(rules, Rule{Name: field.Name, Values: field.Texts(), Pattern: p.Pattern, Namespace: p.Namespace})
			}
		}

		for _, scoped := range p.Retention {
			parts := RulesOf(scoped.Unscoped())
			if scoped.KeepAliases != nil {
				parts = append(parts, Rule{Name: "keep-aliases", Values: []string{strconv.FormatBool(*scoped.KeepAliases)}})
			}

			for _, rule := range parts {
				rule.Pattern = p.Pattern
				rule.Namespace = p.Namespace
				rule.Tags = scoped.Tags
				rules = append(rules, rule)
			}
		}
	}
	return rules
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
	for _, scoped := range p.Retention {
		if len(scoped.Unset) > 0 {
			parts = append(parts, "no "+strings.Join(scoped.Unset, " or ")+forTags(scoped.Tags))
		}
	}

	if len(parts) == 0 {
		return p.Pattern
	}
	return p.Pattern + " (" + strings.Join(parts, ", ") + ")"
}

// RuleChange describes how editing a policy, or renaming a repository, changes the rules that apply.
type RuleChange struct {
	// Policies lists the policies that apply after the change, in the same form as `/policy/explain` returns them.
	Policies []Policy `json:"policies"`
	// Ended lists the rules that no longer apply.
	Ended []Rule `json:"ended,omitempty"`
	// Began lists the rules that newly apply.
	Began []Rule `json:"began,omitempty"`
	// UntaggedLimit is how long a renamed or restored repository keeps untagged images, if its old name kept them longer.
	UntaggedLimit string `json:"untagged_limit,omitempty"`
	// NewReaders says who gains access to a repository that is renamed or restored. It is omitted if nobody does.
	NewReaders NewReaders `json:"new_readers,omitzero"`
}

// CompareRules returns the difference between the policies that apply before and after a change. Both lists must be in
// the form that ExplainPolicy returns.
func CompareRules(before, after []Policy) RuleChange {
	return RuleChange{
		Policies: after,
		Ended:    subtractRules(before, after),
		Began:    subtractRules(after, before),
	}
}

// subtractRules returns the rules in the first list of policies, without the values that the second list sets for the
// same rule. Rules that have no values left are omitted. A list with exclusions counts as one value.
func subtractRules(policies, others []Policy) []Rule {
	otherValues := make(map[string]pattern.TagList)
	for _, rule := range RulesOf(others...) {
		otherValues[rule.Key()] = append(otherValues[rule.Key()], pattern.NewTagList(rule.Values...)...)
	}

	var remaining []Rule
	for _, rule := range RulesOf(policies...) {
		values := slices.DeleteFunc(pattern.NewTagList(rule.Values...), otherValues[rule.Key()].Contains)
		if len(values) > 0 {
			rule.Values = values.Terms()
			remaining = append(remaining, rule)
		}
	}
	return remaining
}

// PolicyResult is the retention decision for one tag.
type PolicyResult struct {
	// Repository is the name of the tag's repository.
	Repository string `json:"repository"`
	// Tag is the name of the tag.
	Tag string `json:"tag"`
	// Pushed is when the tag was last pushed.
	Pushed time.Time `json:"pushed"`
	// Pulled is when the tag was last pulled. It is omitted if no pull has been recorded.
	Pulled time.Time `json:"pulled,omitzero"`
	// Keep is true if retention keeps the tag, and false if it deletes the tag.
	Keep bool `json:"keep"`
	// Reason explains the decision in human-readable form.
	Reason string `json:"reason"`
}

// Inversion warns that retention deletes a higher version while keeping a lower one in the same repository.
type Inversion struct {
	// Repository is the name of the affected repository.
	Repository string `json:"repository"`
	// Deleted is the tag of the higher version, which retention deletes.
	Deleted string `json:"deleted"`
	// Kept is the tag of the lower version, which retention keeps.
	Kept string `json:"kept"`
}

// PolicyEffect describes how a policy change affects the repositories that match the policy's pattern.
type PolicyEffect struct {
	RuleChange
	// Tags is the number of tags that were evaluated for retention.
	Tags int `json:"tags"`
	// Deletes is the number of evaluated tags that retention will delete.
	Deletes int `json:"deletes"`
	// DeletedAnyway is the part of `deletes` that the current policies delete too. Only `/policy/test` fills it in.
	DeletedAnyway int `json:"deleted_anyway,omitempty"`
	// Untagged describes the untagged images that the change removes earlier. It is omitted if there are none.
	Untagged UntaggedLoss `json:"untagged,omitzero"`
	// UntaggedStay is true if a retention rule begins to apply, while replaced images and those that were pushed by
	// digest are kept forever.
	UntaggedStay bool `json:"untagged_stay,omitempty"`
	// Incomplete is true if not all tags or untagged images could be evaluated, so the counts may be too low.
	Incomplete bool `json:"incomplete,omitempty"`
	// Results lists the first 1,000 tags to be kept and the first 1,000 to be deleted. Only `/policy/test` fills it in.
	Results []PolicyResult `json:"results"`
	// Inversions lists up to 1,000 repositories in which retention deletes a higher version but keeps a lower one.
	Inversions []Inversion `json:"inversions,omitempty"`
	// Idle lists the retention rules that can never delete a tag after the change.
	Idle []IdleRule `json:"idle,omitempty"`
	// Checked is the number of evaluated tags that require signatures.
	Checked int `json:"checked,omitempty"`
	// Blocks is the number of tags whose image lacks a required signature.
	Blocks int `json:"blocks,omitempty"`
	// BlockedAnyway is the part of `blocks` that the current policies block too. Only `/policy/test` fills it in.
	BlockedAnyway int `json:"blocked_anyway,omitempty"`
	// Unsigned lists the first 1,000 tags whose image lacks a required signature.
	Unsigned []UnsignedTag `json:"unsigned,omitempty"`
	// Fallbacks names the upstreams for whose images the policy requires signatures. Clients that use Pier as a mirror
	// can bypass the policy by falling back to these upstreams.
	Fallbacks []string `json:"fallbacks,omitempty"`
}

// PolicyRunRequest asks for a run of the retention policies, or for one step of a run.
type PolicyRunRequest struct {
	// Stepwise makes the call return after a few seconds, with `resume` in the response if work remains.
	Stepwise bool `json:"stepwise,omitempty"`
	// Resume is the `resume` of the previous response.
	Resume string `json:"resume,omitempty"`
}

// PolicyRun is the result of applying the retention policies.
type PolicyRun struct {
	// Deleted is the number of tags that were moved to the trash.
	Deleted int `json:"deleted"`
	// Failed is the number of repositories that the run couldn't finish. The node's log has the reasons.
	Failed int `json:"failed,omitempty"`
	// Resume is set if a stepwise run has work left. Send it in the next request.
	Resume string `json:"resume,omitempty"`
}

// FallbackWarning tells an administrator that clients can bypass a signature policy for the images of some upstreams.
func FallbackWarning(upstreams ...string) string {
	return "clients that use Pier as a mirror fall back to " + strings.Join(upstreams, ", ") + " when Pier refuses an " +
		"unsigned image; run `pier setup --no-fallback` on them, and for Docker, block the upstream in your firewall"
}

var (
	// ListPolicies lists all policies. An owner gets those that apply within the owner's namespaces.
	ListPolicies = Call[None, []Policy]{Path: "/policies", Right: MayManageUnlessOpen, Read: true}

	// SetPolicy atomically creates or updates the policy for a pattern. Rules that the request doesn't mention keep
	// their values.
	SetPolicy = Call[Policy, PolicyEffect]{Path: "/policy/set", Right: MayManage, Target: Policy.Describe}

	// RemovePolicy removes the policy for a pattern.
	RemovePolicy = Call[PolicyKey, PolicyEffect]{Path: "/policy/remove", Right: MayManage, Target: PolicyKey.target}

	// TestPolicy previews the effect of `/policy/set` or `/policy/remove` without changing anything.
	TestPolicy = Call[PolicyTest, PolicyEffect]{
		Path: "/policy/test", Right: MayManage, Target: PolicyTest.Describe, Audit: AuditLocally,
	}

	// RunPolicies applies all retention policies now, as the leader does every hour. Canceling the request stops the
	// run, and the tags that were deleted until then stay in the trash.
	RunPolicies = Call[PolicyRunRequest, PolicyRun]{Path: "/policy/run", Audit: AuditAhead}

	// ExplainPolicy returns the policies that match a repository, longest pattern first. Each policy includes only
	// those of its rules that are in effect for the repository. One that makes an exception for it has only `except`.
	ExplainPolicy = Call[AppliedPoliciesRequest, []Policy]{
		Path:  "/policy/explain",
		Right: MayPull,
		Repo:  AppliedPoliciesRequest.repo,
		Read:  true,
	}
)
