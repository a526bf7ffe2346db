package admin

import (
	"slices"

	"pier/api/client"
	"pier/fsm"
	"pier/images/mirror"
	"pier/images/webhook"
	"pier/internal/pattern"
)

// rulePatterns finds the stored rules that mirror.Upstreams.CheckPatterns would refuse. Such rules were added before
// Docker Hub became an upstream, or by version 0.1.0.
type rulePatterns struct {
	state    *fsm.State
	mirror   *mirror.Mirror
	webhooks *webhook.Webhooks
}

// check warns about each policy, grant and webhook filter that never applies.
func (r rulePatterns) check() []client.Finding {
	upstreams := r.mirror.Upstreams()

	var findings []client.Finding
	inspect := func(rule client.Text, id, pattern string) {
		resolved := upstreams.ResolvePattern(pattern)
		if resolved == pattern {
			return
		}

		check := client.PatternCheck.With(pattern + " " + id)
		findings = append(findings, client.Warning(check,
			client.Textf("%s has the pattern %s, which matches no image from Docker Hub", rule, pattern),
			client.Textf("use the pattern %s instead", resolved)))
	}

	// If the state can't be read, other checks report it.
	policies, _ := r.state.Policies()
	for _, policy := range policies {
		inspect(client.Textf("a policy"), "policy", policy.Pattern)
	}

	rules, _ := r.state.Access()
	for _, grant := range rules.Grants {
		rule := client.Textf("the grant of %s to %s", grant.Right, grant.Subject)
		inspect(rule, grant.Subject+":"+grant.Right, grant.Pattern)
	}

	hooks, _ := r.webhooks.Status()
	for _, hook := range hooks {
		for _, pattern := range hook.Repositories {
			inspect(client.Textf("the filter of the webhook %s", hook.Name), hook.Name, pattern)
		}
	}

	return findings
}

// checkTags warns about each stored tag pattern that can't match a tag. Version 0.1.0 accepted such patterns.
func (r rulePatterns) checkTags() []client.Finding {
	var findings []client.Finding
	inspect := func(rule client.Text, id string, patterns []string) {
		for _, text := range slices.Compact(slices.Sorted(slices.Values(patterns))) {
			if pattern.CheckTag(text) == nil {
				continue
			}

			check := client.PatternCheck.With(text + " " + id)
			findings = append(findings, client.Warning(check,
				client.Textf("%s has the tag pattern %s, which can't match any tag", rule, text),
				"replace the pattern with a glob such as v* or v[0-9]*"))
		}
	}

	// If the state can't be read, other checks report it.
	policies, _ := r.state.Policies()
	for _, policy := range policies {
		inspect(client.Textf("the policy of %s", policy.Pattern), "policy:"+policy.Key(), policy.TagPatterns())
	}

	hooks, _ := r.webhooks.Status()
	for _, hook := range hooks {
		inspect(client.Textf("the filter of the webhook %s", hook.Name), "webhook:"+hook.Name, hook.Tags)
	}

	for _, upstream := range r.mirror.Upstreams() {
		inspect(client.Textf("the scheduled sync of %s", upstream.Name), "upstream:"+upstream.Name, upstream.Tags)
	}

	return findings
}
