package admin

import (
	"pier/api/client"
	"pier/fsm"
	"pier/images/mirror"
	"pier/images/webhook"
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

		check := "pattern " + pattern + " " + id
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
