package admin

import (
	"slices"
	"strings"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/internal/model"
	"pier/internal/pattern"
)

func retentionEdits(rules []client.RetentionRule) ([]fsm.RetentionEdit, error) {
	var edits []fsm.RetentionEdit
	scopes := make(map[string]bool)

	for _, rule := range rules {
		if scopes[rule.Scope()] {
			return nil, invalidf("two retention rules have the tags %.200q; combine them", rule.Scope())
		}
		scopes[rule.Scope()] = true

		put, err := policyCommand(rule.Unscoped(), client.KeepNames)
		if err != nil {
			return nil, err
		}

		changesNothing := !put.Policy.HasRetention() && len(rule.Unset) == 0
		if len(rule.Tags) == 0 || changesNothing {
			return nil, model.Blamef("tags", invalidf("a retention rule needs tags, and a positive value such as keep-last"),
				"name the tags, and fill in at least one of the rules below")
		}

		// The set of patterns identifies the rule, and the state doesn't sort a list with exclusions.
		tags := slices.Compact(slices.Sorted(slices.Values(rule.Tags)))

		edits = append(edits, fsm.RetentionEdit{
			Rule: fsm.RetentionRule{
				Tags:         pattern.NewTagList(tags...),
				KeepLast:     rule.KeepLast,
				KeepVersions: rule.KeepVersions,
				KeepUsed:     put.Policy.KeepUsed,
				KeepTags:     put.Policy.KeepTags,
			},
			Unset:       rule.Unset,
			KeepAliases: rule.KeepAliases,
		})
	}
	return edits, nil
}

// policyCommand converts a request, apart from its namespace and its scoped retention rules, into a command for the
// state machine. ruleNames lists the rules that the request may unset.
func policyCommand(in client.Policy, ruleNames []string) (fsm.PutPolicy, error) {
	for _, name := range in.Unset {
		if !slices.Contains(ruleNames, name) {
			known := strings.Join(ruleNames, ", ")
			return fsm.PutPolicy{}, invalidf("unknown rule %.40q; the rules are %s", name, known)
		}

		isSet := func(rule client.Rule) bool { return rule.Key() == name }
		if slices.ContainsFunc(client.RulesOf(in), isSet) {
			return fsm.PutPolicy{}, invalidf("the request both sets and unsets %s; choose one", name)
		}
	}

	policy := fsm.Policy{Pattern: in.Pattern}
	stored := policy.Fields()
	for _, field := range in.Fields() {
		if err := field.Store(stored[field.Name]); err != nil {
			return fsm.PutPolicy{}, invalid(err)
		}
	}
	return fsm.PutPolicy{Policy: policy, Unset: in.Unset}, nil
}

// clientPolicies converts policies for a caller who has asked about a repository or a pattern.
func clientPolicies(s *httpguard.Session, askedAbout string, list []fsm.PolicyUse) []client.Policy {
	converted := convertAll(list, clientPolicy)
	for i, policy := range converted {
		if !s.MaySeeUsage(policy.Pattern, askedAbout) {
			converted[i].Used = 0
			converted[i].UsageHidden = true
		}
	}
	return converted
}

func clientRetention(rules []fsm.RetentionRule) []client.RetentionRule {
	var converted []client.RetentionRule
	for i, rule := range rules {
		converted = append(converted, client.RetentionRule{
			Tags:         rule.Tags.Terms(),
			KeepLast:     rule.KeepLast,
			KeepVersions: rule.KeepVersions,
			KeepUsed:     client.FormatHours(rule.KeepUsed),
			KeepTags:     rule.KeepTags.Terms(),
		})
		if rule.KeepAliases {
			converted[i].KeepAliases = new(true)
		}
	}
	return converted
}

func clientPolicy(p fsm.PolicyUse) client.Policy {
	policy := client.Policy{
		Pattern:   p.Pattern,
		Namespace: string(p.Namespace),
		Retention: clientRetention(p.Retention),
		Used:      p.Used,
	}

	stored := p.Fields()
	for _, field := range policy.Fields() {
		field.Load(stored[field.Name])
	}
	return policy
}

func clientDecision(decision images.Decision) client.PolicyResult {
	return client.PolicyResult{
		Repository: string(decision.Repo),
		Tag:        string(decision.Tag),
		Pushed:     decision.Pushed,
		Pulled:     decision.Pulled,
		Keep:       decision.Keep,
		Reason:     decision.Reason,
	}
}

func clientUnsignedTag(tag images.UnsignedTag) client.UnsignedTag {
	return client.UnsignedTag{
		Repository:   string(tag.Image.Repo),
		Tag:          string(tag.Image.Tag),
		Verification: clientVerification(tag.Image.Digest, tag.Verdict, tag.Rule),
	}
}

func clientInversion(inversion images.Inversion) client.Inversion {
	return client.Inversion{
		Repository: string(inversion.Repo),
		Deleted:    string(inversion.Deleted),
		Kept:       string(inversion.Kept),
	}
}

func clientIdleRule(rule images.IdleRule) client.IdleRule {
	return client.IdleRule{
		Pattern:   rule.Policy.Pattern,
		Namespace: string(rule.Policy.Namespace),
		Tags:      rule.Tags.Terms(),
		Immutable: rule.IsImmutable,
	}
}
