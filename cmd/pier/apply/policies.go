package apply

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"pier/api/client"
)

func policyPattern(p client.Policy) string { return p.Pattern }

// policies plans the changes to repository policies. The cluster previews them together, and makes them in one step.
func (p *planner) policies(ctx context.Context) []Change {
	signers := p.usableSigners()
	edits := map[string]client.PolicyEdit{}
	var rechecks []client.PolicyEdit

	planned := section[client.Policy]{
		kind: "policy",
		want: p.file.Policies,
		have: p.current.Policies,
		name: policyPattern,
		put: func(c *Change, old *client.Policy, policy client.Policy) error {
			// checkPatterns has already rejected such a policy.
			if !p.Namespace.Contains(policy.Pattern) {
				return nil
			}

			edit, err := p.editPolicy(c, old, policy, signers)
			if err != nil {
				return err
			}

			// Such a policy can become invalid through the change of another one.
			if len(c.Details) == 0 && len(policy.SignedTags)+len(policy.SwitchedOff) > 0 {
				rechecks = append(rechecks, client.PolicyEdit{
					Pattern: policy.Pattern, Namespace: edit.Namespace, SignedTags: policy.SignedTags, SwitchedOff: policy.SwitchedOff,
				})
			}

			edits[policy.Pattern] = edit
			return nil
		},
		remove: func(_ *Change, old client.Policy) error {
			edits[old.Pattern] = client.PolicyEdit{Pattern: old.Pattern, Namespace: string(p.Namespace), Remove: true}
			return nil
		},
	}.plan(p)

	changes := slices.Concat(planned.put, planned.removed)
	changes = slices.DeleteFunc(changes, func(c Change) bool { return edits[c.Name].Pattern == "" })
	slices.SortFunc(changes, func(a, b Change) int { return strings.Compare(a.Name, b.Name) })

	var request client.PolicyEdits
	for _, change := range changes {
		request.Edits = append(request.Edits, edits[change.Name])
	}

	p.previewPolicies(ctx, changes, slices.Concat(request.Edits, rechecks))
	p.queuePolicies(changes, request)
	return changes
}

// editPolicy adds the details of a policy from the file to c, and returns the edit that leads to it.
func (p *planner) editPolicy(
	c *Change, old *client.Policy, policy client.Policy, signers map[string]client.Signer,
) (client.PolicyEdit, error) {
	if len(client.RulesOf(policy)) == 0 {
		return client.PolicyEdit{}, errors.New("the policy is empty; add a rule, such as keep_last: 10")
	}

	for _, name := range policy.Signers {
		if _, ok := signers[name]; !ok {
			return client.PolicyEdit{}, fmt.Errorf("no signer %.80q; add it to the signers section", name)
		}
	}

	policy, err := normalizePolicy(policy)
	if err != nil {
		return client.PolicyEdit{}, err
	}

	c.compare(old, policy)
	if old == nil {
		old = &client.Policy{}
		for _, rule := range client.RulesOf(policy) {
			c.Details = append(c.Details, describeRule(rule))
		}
	}

	policy.Namespace = string(p.Namespace)
	request := policyRequest(*old, policy)
	c.needsAccessControl = request.NeedsAccessControl()
	return client.PolicyEdit{Policy: request}, nil
}

// describeRule formats a rule with the name that it has in a file.
func describeRule(rule client.Rule) string {
	return strings.ReplaceAll(rule.Name, "-", "_") + " " + rule.Value()
}

// queuePolicies gives the first change the call that makes all of them.
func (p *planner) queuePolicies(changes []Change, request client.PolicyEdits) {
	switch {
	case len(changes) == 0:
	case len(changes) > 1:
		changes[0].includesLater = true
		p.queue(&changes[0], client.EditPolicies, request)
	case request.Edits[0].Remove:
		p.queue(&changes[0], client.RemovePolicy, request.Edits[0].Key())
	default:
		p.queue(&changes[0], client.SetPolicy, request.Edits[0].Policy)
	}
}

// normalizePolicy formats the durations and the retention rules as the cluster does, so that another spelling isn't a
// difference.
func normalizePolicy(policy client.Policy) (client.Policy, error) {
	for _, field := range policy.Fields() {
		if !field.Is(client.Period) {
			continue
		}

		hours, err := field.Hours()
		if err != nil {
			return client.Policy{}, err
		}
		field.Load(&hours)
	}

	var err error
	policy.Retention, err = normalizeRetention(policy.Retention)
	return policy, err
}

// policyRequest returns the request that turns one version of a policy into another. SetPolicy keeps the rules that a
// request doesn't mention.
func policyRequest(from, to client.Policy) client.Policy {
	request := to
	request.Unset = missing(ruleNames(from), ruleNames(to))
	request.Retention = retentionRequest(from.Retention, to.Retention)

	// The cluster would check an unchanged guard again, and refuse it while access control is off. It would also refuse
	// a namespace's unchanged limit that is looser than one that administrators have set since.
	for _, field := range request.Fields() {
		mayBeRefused := field.Is(client.Guard) || (field.Is(client.Limit) && to.Namespace != "")
		if mayBeRefused && reflect.DeepEqual(field.Value, from.Field(field.Name).Value) {
			reflect.ValueOf(field.Value).Elem().SetZero()
		}
	}

	return request
}

// ruleNames returns the names of the rules that a policy sets, apart from its scoped retention rules.
func ruleNames(policy client.Policy) []string {
	var names []string
	for _, rule := range client.RulesOf(policy) {
		if len(rule.Tags) == 0 {
			names = append(names, rule.Name)
		}
	}

	return names
}
