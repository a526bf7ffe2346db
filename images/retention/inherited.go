package retention

import "pier/fsm"

// inheritedRules holds the keep-tags of the broader policies whose other retention rules don't apply. They only spare
// tags, which then take no other tag's place.
type inheritedRules []*ruleEvaluator

func prepareInherited(repo Repository, policy fsm.Policy) inheritedRules {
	var inherited inheritedRules
	for _, rule := range policy.Spared {
		evaluator := newRuleEvaluator(rule, nil)
		if rule.KeepAliases {
			evaluator.findImages(repo.Tags, func(Tag) bool { return false })
		}

		inherited = append(inherited, evaluator)
	}
	return inherited
}

// decide keeps a tag if one of the rules spares it. Otherwise it returns the zero value.
func (rules inheritedRules) decide(tag Tag) Decision {
	const origin = " in a broader policy"

	for _, rule := range rules {
		if keeps, why := rule.keepsByName(tag); keeps && rule.Tags.Match(string(tag.Tag)) {
			return keep(why + origin + rule.scope)
		}
		if other := rule.keptFor[tag.Digest]; other != "" && rule.selectedImages[tag.Digest] {
			return keep("the same image as " + string(other) + ", which is kept" + origin)
		}
	}
	return Decision{}
}
