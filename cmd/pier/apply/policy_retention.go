package apply

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"pier/api/client"
)

// normalizeRetention validates scoped retention rules, and returns them in the form in which the cluster lists them, so
// that another order or spelling isn't a difference.
func normalizeRetention(rules []client.RetentionRule) ([]client.RetentionRule, error) {
	var normalized []client.RetentionRule
	for _, rule := range rules {
		if len(rule.Tags) == 0 || len(client.RulesOf(rule.Unscoped())) == 0 {
			return nil, errors.New("each retention rule needs tags, and a field such as keep_last")
		}
		if _, isDuplicate := findRetentionRule(normalized, rule); isDuplicate {
			return nil, fmt.Errorf("two retention rules have the tags %s; combine them", rule.Scope())
		}

		unscoped, err := normalizePolicy(rule.Unscoped())
		if err != nil {
			return nil, err
		}

		rule.KeepUsed = unscoped.KeepUsed
		rule.Tags = strings.Fields(rule.Scope())
		normalized = append(normalized, rule)
	}

	slices.SortFunc(normalized, func(a, b client.RetentionRule) int { return slices.Compare(a.Tags, b.Tags) })
	return normalized, nil
}

// retentionRequest returns the entries of a request that turns one list of scoped retention rules into another.
func retentionRequest(from, to []client.RetentionRule) []client.RetentionRule {
	var request []client.RetentionRule
	for _, old := range from {
		if _, remains := findRetentionRule(to, old); !remains {
			request = append(request, client.RemoveRetentionRule(old.Tags))
		}
	}

	for _, rule := range to {
		old, _ := findRetentionRule(from, rule)
		rule.Unset = missing(ruleNames(old.Unscoped()), ruleNames(rule.Unscoped()))
		if old.KeepAliases != nil && rule.KeepAliases == nil {
			rule.KeepAliases = new(false)
		}
		request = append(request, rule)
	}
	return request
}

// findRetentionRule returns the rule that selects the same tags as another.
func findRetentionRule(rules []client.RetentionRule, other client.RetentionRule) (client.RetentionRule, bool) {
	for _, rule := range rules {
		if rule.Scope() == other.Scope() {
			return rule, true
		}
	}
	return client.RetentionRule{}, false
}
