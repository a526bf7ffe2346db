package admin

import (
	"cmp"
	"strings"

	"pier/api/access/accounts"
	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/images"
	"pier/internal/pattern"
)

// checkCosts names the entries of teams that an earlier version has stored, and that would now be refused because they
// can slow down other teams. If the state can't be read, other checks report it.
func (d Doctor) checkCosts(snapshot *httpguard.Snapshot) []client.Finding {
	var findings []client.Finding
	warn := func(format, name string, err error) {
		if err != nil {
			findings = append(findings, client.Warning(client.NamespacesCheck, client.Textf(format, name, err),
				client.Textf("it still applies; ask the team to replace it, or remove it")))
		}
	}

	for _, grant := range snapshot.Stored.Grants {
		owned, _ := auth.OwnedNamespace(grant.Right, grant.Pattern)
		err := accounts.CheckNamespaceDepth(owned)
		if snapshot.Stored.IsDelegated(grant) {
			patternErr := pattern.Pattern(grant.Pattern).CheckShallow()
			wildcardsErr := accounts.CheckSharedWildcards(snapshot, grant)
			err = cmp.Or(err, patternErr, wildcardsErr)
		}
		warn("the grant %s can slow down other teams: %v",
			strings.Join([]string{grant.Subject, grant.Right, grant.Pattern}, " "), err)
	}

	for _, rule := range snapshot.Rules {
		if rule.Namespace != "" {
			warn("the trust rule %s can slow down other teams: %v", rule.Name, pattern.CheckCost(rule.Claims...))
		}
	}

	policies, _ := d.state.Policies()
	for _, policy := range policies {
		depthErr := accounts.CheckNamespaceDepth(policy.Namespace)
		costErr := images.CheckPolicyCost(policy.Policy)
		warn("the policy %s can slow down other teams: %v", policy.Key(), cmp.Or(depthErr, costErr))
	}

	hooks, _ := d.webhooks.all.Status()
	for _, hook := range hooks {
		if hook.Namespace != "" {
			warn("the webhook %s can slow down other teams: %v", hook.Name, hook.CheckCost())
		}
	}

	return findings
}
