package html

import (
	"net/url"
	"slices"
	"strings"
	"time"

	"pier/api/client"
	"pier/internal/pattern"
)

// Policy holds the combined policy rules that apply to a repository. See client.Policy for the meaning of each rule.
type Policy struct {
	// Retention is empty if no policy deletes old tags.
	Retention []RetentionRule
	// Spared selects the tags that broader policies keep by name, although their other retention rules don't apply.
	Spared    []RetentionRule
	Immutable pattern.TagList
	// Excepted lists the patterns of the policies that make an exception for the repository.
	Excepted []string

	// Undo is the undo period.
	Undo time.Duration
	// UntaggedLimit is the period of the keep-untagged rule, or 0 for forever.
	UntaggedLimit time.Duration
	// Mirrored reports that the rule doesn't apply because the repository is mirrored.
	Mirrored bool

	Quotas        []Quota
	SparseIndexes bool

	Signers []string
	// SignedTags selects the tags that may only point at signed images, and ScannedTags those that need a scan.
	SignedTags, ScannedTags pattern.TagList
}

// RetentionRule says which of the tags that match Tags are kept.
type RetentionRule struct {
	Tags         pattern.TagList
	KeepLast     int
	KeepVersions int
	KeepUsed     time.Duration
	KeepTags     pattern.TagList
}

// SelectsAll reports whether the rule applies to every tag.
func (r RetentionRule) SelectsAll() bool { return r.Tags.Covers(pattern.NewTagList("*")) }

// tagList spells out a list of tag patterns for a sentence, with backticks around each pattern.
func (l *locale) tagList(list pattern.TagList) string {
	quote := func(globs []string) string { return "`" + strings.Join(globs, "`, `") + "`" }

	var phrases []string
	for _, selector := range list {
		included, excluded := selector.Split()

		phrase := quote(included)
		if len(excluded) > 0 {
			phrase = l.translate("%s (except %s)", phrase, quote(excluded))
		}
		phrases = append(phrases, phrase)
	}
	return strings.Join(phrases, ", ")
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
	// Quota is nil if the policy sets no quota.
	Quota *Quota
	// ReadOnly is set if the visitor doesn't manage the policy.
	ReadOnly bool
}

// ScopedRule is a retention rule for some tags. Tags holds its tag patterns, separated by spaces.
type ScopedRule struct {
	Tags  string
	Rules []client.Rule
}

// Policies is the page that lists all policies.
type Policies struct {
	Rows      []PolicyRow
	MayChange bool
}

// PolicyForm is the page for editing the policy of a repository pattern.
type PolicyForm struct {
	Pattern   string
	Namespace string
	// Scoped is set if the form edits only the retention rule for Tags, which holds patterns separated by spaces.
	Scoped bool
	Tags   string
	// Exists is false if saving would add the policy or the scoped rule.
	Exists bool
	// Retention lists the policy's scoped retention rules.
	Retention []ScopedRule
	// Others lists the other policies that match all the repositories of this one.
	Others []PolicyRow

	// Values maps the name of each rule to the text in its form field.
	Values map[string]string
	// Preview is nil until the visitor requests a preview.
	Preview *Preview
}

// URL returns the address of the form for the whole policy.
func (f PolicyForm) URL() string {
	return "/-/policy?" + url.Values{"pattern": {f.Pattern}, "namespace": {f.Namespace}}.Encode()
}

// RuleURL returns the address of the form for a scoped retention rule, or for a new one if tags is empty.
func (f PolicyForm) RuleURL(tags string) string { return f.URL() + "&tags=" + url.QueryEscape(tags) }

// ruleSection holds the fields of one section of the policy form.
type ruleSection []*Field

// InUse reports whether the section has something to show: a rule that is set, or what the visitor has entered.
func (s ruleSection) InUse() bool {
	return slices.ContainsFunc(s, func(field *Field) bool { return field.Form.Refused() || field.initial != "" })
}

// ruleInputs returns the fields for the rules in one section of the policy form. values is PolicyForm.Values.
func (l *locale) ruleInputs(form Form, values map[string]string, section string) ruleSection {
	var fields ruleSection
	for _, rule := range new(client.Policy).Fields() {
		if rule.Input.Section != section {
			continue
		}

		field := form.Field(rule.Name, l.translate(rule.Input.Label))
		field.Hint = l.translate(rule.Input.Hint)
		field.initial = values[rule.Name]

		switch rule.Value.(type) {
		case *bool:
			field.Sends = rule.Texts()[0]
		case *int:
			field.Type, field.Attributes = "number", `min="1"`
		}

		if rule.Is(client.Severity) {
			addOption("", l.translate("not set"), field)
			for _, severity := range []string{"critical", "high", "medium", "low", "unknown"} {
				addOption(severity, l.translate(severity), field)
			}
		}
		fields = append(fields, field)
	}
	return fields
}

// Preview shows what a policy change would do. Its Results hold only tags that would be deleted.
type Preview struct {
	client.PolicyEffect
	// Changes maps the name of each changed rule to its new value. An empty string removes the rule. The key "tags"
	// limits the changes to a scoped retention rule, and the key "remove" removes the whole policy.
	Changes map[string]string
}

func (Policies) page() string   { return "policies" }
func (PolicyForm) page() string { return "policy-form" }
