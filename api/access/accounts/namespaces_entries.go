package accounts

import (
	"encoding/json"
	"errors"
	"fmt"

	"pier/fsm"
	"pier/images"
	"pier/images/webhook"
	"pier/internal/pattern"
)

// namespaceEntry is a grant, trust rule, robot, webhook, policy, allowlist entry or signer within a namespace.
type namespaceEntry struct {
	description string
	removal     fsm.Command
	// advice says how to take a credential away from a former owner. It is empty for grants and policies.
	advice string
}

// entriesOf returns the entries of a namespace and of those nested in it. They are in a safe order for removal: access
// ends before the policies that restrict it, and an entry comes before those that it refers to.
func (a *Accounts) entriesOf(namespace pattern.Namespace) ([]namespaceEntry, error) {
	snapshot, accessErr := a.snapshot()
	hooks, hooksErr := a.state.Documents(fsm.KindWebhook)
	allPolicies, policiesErr := a.state.Policies()
	ownSigners, signersErr := a.state.DocumentsWithPrefix(fsm.KindSigner, images.FullSignerName(namespace, ""))
	allowed, allowlistErr := a.state.Allowlist()
	if err := errors.Join(accessErr, hooksErr, policiesErr, signersErr, allowlistErr); err != nil {
		return nil, err
	}

	var entries []namespaceEntry
	add := func(kind, name string, removal fsm.Command, advice string) {
		if advice != "" {
			advice = fmt.Sprintf(advice, name, name)
		}
		entries = append(entries, namespaceEntry{kind + " " + name, removal, advice})
	}

	for _, grant := range snapshot.Stored.Grants {
		if namespace.Contains(grant.Pattern) {
			add("grant", grantArguments(grant), fsm.DeleteGrant{Grant: grant}, "")
		}
	}

	for _, rule := range snapshot.Rules {
		if namespace.Includes(pattern.Namespace(rule.Namespace)) {
			add("trust rule", rule.Name, fsm.DeleteDocument{Kind: fsm.KindTrust, Name: rule.Name},
				"the trust rule %s remains; check whose jobs it accepts, or run `pier robot trust rm %s`")
		}
	}

	for _, robot := range snapshot.Stored.Principals {
		if namespace.Includes(NamespaceOfAccount(snapshot.Stored, robot.Name)) {
			advice := "the robot %s remains; replace its secret with `pier robot rotate %s`"
			if len(robot.Secrets) == 0 {
				advice = "the robot %s remains without a secret; if it is unused, run `pier robot rm %s`"
			}
			add("robot", robot.Name, fsm.DeletePrincipal{Name: robot.Name}, advice)
		}
	}

	for _, document := range hooks {
		// A webhook that can't be decoded belongs to no namespace, and receives no events.
		var hook webhook.Webhook
		if json.Unmarshal(document.Body, &hook) == nil && namespace.Includes(hook.Namespace) {
			add("webhook", document.Name, fsm.DeleteDocument{Kind: fsm.KindWebhook, Name: document.Name},
				"the webhook %s remains; check its receiver, and replace its secret with `pier webhook set %s`")
		}
	}

	for _, entry := range allowed {
		if namespace.Contains(entry.Pattern) {
			add("allowlist entry", AllowlistLabel(entry), entry.Removal(), "")
		}
	}

	for _, policy := range allPolicies {
		if namespace.Contains(policy.Pattern) {
			selected := fsm.PutPolicy{Policy: fsm.Policy{Pattern: policy.Pattern}}
			add("policy", policy.Key(), fsm.EditPolicy{Put: selected, Namespace: policy.Namespace, Remove: true}, "")
		}
	}

	for _, signer := range ownSigners {
		add("signer", signer.Name, fsm.DeleteDocument{Kind: fsm.KindSigner, Name: signer.Name},
			"the signer %s remains; replace its keys with `pier policy signer set %s`")
	}

	return entries, nil
}

// grantArguments formats a grant as the arguments of `pier access revoke`.
func grantArguments(grant fsm.Grant) string {
	return fmt.Sprintf("%s %s '%s'", grant.Subject, grant.Right, grant.Pattern)
}

// AllowlistLabel returns the name under which an allowlist entry is shown.
func AllowlistLabel(entry fsm.AllowlistEntry) string {
	return entry.ID + " " + fsm.Policy{Pattern: entry.Pattern, Namespace: entry.Namespace}.Key()
}
