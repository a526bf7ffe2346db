package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/pattern"
)

func policyPattern(p client.Policy) string { return p.Pattern }

// policies plans the changes to repository policies.
func (p *planner) policies(ctx context.Context) []Change {
	signers := p.usableSigners()
	transition := policyTransition{
		namespace: p.Namespace,
		before:    p.remaining(nil, p.current.Policies, policyPattern),
		after:     p.remaining(p.file.Policies, p.current.Policies, policyPattern),
	}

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

			if err := p.checkPolicy(policy, signers, transition.after); err != nil {
				return err
			}

			policy, err := normalizePolicy(policy)
			if err != nil {
				return err
			}

			c.compare(old, policy)
			if old != nil && len(c.Details) == 0 {
				return nil
			}
			return p.changePolicy(ctx, c, transition, policy)
		},
		remove: func(c *Change, old client.Policy) error {
			return p.changePolicy(ctx, c, transition, client.Policy{Pattern: old.Pattern})
		},
	}.plan(p)

	// The broadest policies change first, because the more specific ones inherit their rules.
	all := slices.Concat(planned.put, planned.removed)
	slices.SortStableFunc(all, func(a, b Change) int {
		return cmp.Compare(len(strings.TrimSuffix(a.Name, "**")), len(strings.TrimSuffix(b.Name, "**")))
	})
	return all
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

// changePolicy plans the steps that lead to a policy's new rules. A policy without rules is removed.
func (p *planner) changePolicy(ctx context.Context, c *Change, t policyTransition, policy client.Policy) error {
	old := t.before[policy.Pattern]
	old.Pattern = policy.Pattern

	interim, err := t.interim(policy.Pattern)
	if err != nil {
		return err
	}

	policy.Namespace = string(p.Namespace)
	interim.Namespace = policy.Namespace

	request := policyRequest(old, policy)
	if err := p.forecast(ctx, c, request); err != nil {
		return err
	}

	if err := p.forecastOverlap(ctx, c, t, policy.Pattern); err != nil {
		return err
	}

	before, after := t.sources(policy.Pattern, hasSigners)
	if len(missing(after.Signers, before.Signers)) > 0 {
		if err := p.forecastBlocks(ctx, c, request); err != nil {
			return err
		}
	}

	c.stage = stageOf(len(differences(old, interim)) > 0, len(differences(interim, policy)) > 0)
	if c.stage == stageSwitch {
		if err := checkLists(interim); err != nil {
			return fmt.Errorf("the old and the new rules must briefly apply together; change fewer at once: %w", err)
		}

		// The interim step is never optional, because it shields the pattern while broader policies change.
		c.stage = stageWiden
		first := policyRequest(old, interim)
		c.needsAccessControl = first.NeedsAccessControl()
		p.queue(c.addInterim(), client.SetPolicy, first)
		request = policyRequest(interim, policy)
	}

	if c.Action == actionRemove {
		p.queue(c, client.RemovePolicy, policy.Key())
		return nil
	}

	c.needsAccessControl = c.needsAccessControl || request.NeedsAccessControl()
	p.queue(c, client.SetPolicy, request)
	return nil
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

// checkPolicy validates a policy against the signers and the policies that will exist once the file is applied.
func (p *planner) checkPolicy(policy client.Policy, signers map[string]client.Signer, policies policySet) error {
	if len(client.RulesOf(policy)) == 0 {
		return errors.New("the policy is empty; add a rule, such as keep_last: 10")
	}

	for _, name := range policy.Signers {
		if _, ok := signers[name]; !ok {
			return fmt.Errorf("no signer %.80q; add it to the signers section", name)
		}
	}

	gate := policies.source(policy.Pattern, hasGate)
	sparse := policies.source(policy.Pattern, sets("sparse-indexes"))
	if err := policy.CheckSwitchedOff(gate, sparse); err != nil {
		return err
	}

	isImposed := slices.ContainsFunc(p.current.others.Policies, func(other client.Policy) bool {
		return hasSigners(policySet{other.Pattern: other}.source(policy.Pattern, hasSigners))
	})
	if hasSignedTags(policy) && !isImposed && !hasSigners(policies.source(policy.Pattern, hasSigners)) {
		return errors.New("signed_tags needs signers, in this policy or in one with a broader pattern")
	}

	if err := checkLists(policy); err != nil {
		return fmt.Errorf("%w; want the pattern NAME, PREFIX/** or **, and up to 100 tag patterns such as v* per rule", err)
	}

	// The cluster checks the other lists during the forecast.
	return pattern.NewTagList(policy.SignedTags...).CheckExclusions()
}

// checkLists validates the pattern and the lists of a policy, including those that forecast leaves out.
func checkLists(policy client.Policy) error {
	lists := fsm.Policy{Pattern: policy.Pattern}
	for _, field := range policy.Fields() {
		if _, isList := field.Value.(*[]string); isList {
			_ = field.Store(lists.Fields()[field.Name]) // Only a period can fail.
		}
	}
	return lists.Check()
}

// forecast sends a policy to the cluster as a dry run, which validates it. If the policy would delete tags or
// untagged images, forecast adds their number to the details of the change.
func (p *planner) forecast(ctx context.Context, c *Change, policy client.Policy) error {
	// Leave out the signature rules, because they may name signers that the cluster doesn't have yet.
	policy.Signers = nil
	policy.SignedTags = nil

	effect, err := p.testPolicy(ctx, policy)
	if err != nil {
		return err
	}

	if effect.Incomplete {
		c.noteEffect(effect, "deletes %d of the first %d tags", effect.Deletes, effect.Tags)
	} else if effect.Deletes > 0 {
		c.noteEffect(effect, "deletes %d of %d tags", effect.Deletes, effect.Tags)
	}

	if loss := effect.Untagged; loss.Total() > 0 {
		c.noteLoss("%s", describeUntaggedLoss(loss))
	}

	return nil
}

// describeUntaggedLoss counts the untagged images that a change removes earlier, and names one of them.
func describeUntaggedLoss(loss client.UntaggedLoss) string {
	text := fmt.Sprintf("removes untagged images (%d soon and %d later)", loss.Overdue, loss.Later)
	if len(loss.Examples) == 0 {
		return text
	}

	example := loss.Examples[0]
	text += " such as " + example.Repository + "@" + example.Digest
	if example.FormerTag != "" {
		text += " (formerly " + example.FormerTag + ")"
	}
	return text
}
