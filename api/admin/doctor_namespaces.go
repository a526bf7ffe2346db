package admin

import (
	"maps"
	"slices"

	"pier/api/access/accounts"
	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/fsm"
	"pier/internal/pattern"
)

// checkNamespaces warns about suspended or costly entries, and about namespaces that no owner looks after.
func (d Doctor) checkNamespaces() []client.Finding {
	snapshot, err := d.access.Snapshot()
	if err != nil {
		return nil
	}

	all := func(string) bool { return true }
	return slices.Concat(
		suspendedGrants(snapshot, all), suspendedRules(snapshot, all), d.checkOwners(snapshot.Stored), d.checkCosts(snapshot))
}

// suspendedGrants describes the grants that the limits for owners disable. isVisible selects them by their patterns.
func suspendedGrants(snapshot *httpguard.Snapshot, isVisible func(string) bool) []client.Finding {
	var findings []client.Finding
	for _, grant := range snapshot.Stored.Grants {
		if snapshot.IsSuspended(grant) && isVisible(grant.Pattern) {
			findings = append(findings, client.Warning(client.NamespacesCheck,
				client.Textf("the grant to anonymous on %s has no effect, because owners may not make images public",
					grant.Pattern),
				client.Textf("revoke the grant, or have an administrator grant it again")))
		}
	}
	return findings
}

// suspendedRules describes the trust rules that accept no jobs. isVisible selects them by their namespaces' patterns.
func suspendedRules(snapshot *httpguard.Snapshot, isVisible func(string) bool) []client.Finding {
	var findings []client.Finding
	for _, rule := range snapshot.Rules {
		repositories := pattern.Namespace(rule.Namespace).Pattern()
		if rule.Suspended != nil && isVisible(string(repositories)) {
			findings = append(findings, client.Warning(client.NamespacesCheck,
				client.Textf("the trust rule %s accepts no jobs: %v", rule.Name, rule.Suspended),
				client.Textf("if the rule is no longer needed, remove it with `pier robot trust rm`")))
		}
	}
	return findings
}

// warnOfSuspended adds findings about suspended objects to a response. Warnings are headers, so it sends only a few.
func warnOfSuspended(s *httpguard.Session, findings []client.Finding) {
	const maxWarnings = 10

	for i, finding := range findings {
		if i == maxWarnings {
			s.Warn("more grants, trust rules or webhooks have no effect; `pier doctor` lists them all")
			return
		}
		s.Warn(finding.Message)
	}
}

// checkOwners warns about namespaces that are in use, but have no owner other than a namespace's robot.
func (d Doctor) checkOwners(stored fsm.Access) []client.Finding {
	unowned, _ := d.namespaces.inUse(stored) // If the state can't be read, other checks report it.
	for _, grant := range stored.Grants {
		owned, ok := auth.OwnedNamespace(grant.Right, grant.Pattern)
		if ok && accounts.NamespaceOfAccount(stored, grant.Subject) == "" {
			maps.DeleteFunc(unowned, func(namespace pattern.Namespace, _ bool) bool { return owned.Includes(namespace) })
		}
	}

	var findings []client.Finding
	for _, namespace := range slices.Sorted(maps.Keys(unowned)) {
		findings = append(findings, client.Warning(client.NamespacesCheck,
			client.Textf("the namespace %s has robots, webhooks, signers or policies, but no owner", namespace),
			client.Textf("name an owner with `pier access grant SUBJECT owner '%s'`, or remove them",
				namespace.Pattern())))
	}
	return findings
}
