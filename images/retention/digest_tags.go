package retention

import (
	"slices"
	"strings"

	"pier/fsm"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// digestPrefix begins the tags that tools name after a digest. Apart from attachments, those are tags such as
// sha256-….imgpkg, with which a tool protects an image that something else refers to by digest. Pier can't see such a
// reference, so only a rule that asks for these tags may delete them.
const digestPrefix = "sha256-"

// isShielded reports whether a rule may neither delete nor count a tag. That is the case if the tag begins with
// digestPrefix, unless the rule selects it with a pattern that does so too.
func isShielded(tag oci.Tag, rule fsm.RetentionRule) bool {
	if !strings.HasPrefix(string(tag), digestPrefix) {
		return false
	}

	asksForTag := func(glob string) bool {
		return strings.HasPrefix(glob, digestPrefix) && pattern.MatchTag(string(tag), glob)
	}

	for _, selector := range rule.Tags {
		included, _ := selector.Split()
		if selector.Match(string(tag)) && slices.ContainsFunc(included, asksForTag) {
			return false
		}
	}
	return true
}

// isShieldedFromAll reports whether a tag is shielded from every rule.
func isShieldedFromAll(tag oci.Tag, rules []*ruleEvaluator) bool {
	return !slices.ContainsFunc(rules, func(rule *ruleEvaluator) bool { return !isShielded(tag, rule.RetentionRule) })
}
