package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"pier/api/client"
	"pier/images"
)

func signerName(s client.Signer) string { return s.Name }

func policyPattern(p client.Policy) string { return p.Pattern }

// signers plans the changes to signers. It refuses to prune a signer that a policy will still require.
func (p *planner) signers() changes {
	policies := remaining(p, p.file.Policies, p.current.Policies, policyPattern)

	return section[client.Signer]{
		kind: "signer",
		want: p.file.Signers,
		have: p.current.Signers,
		name: signerName,
		put: func(c *Change, old *client.Signer, s client.Signer) error {
			signer, err := images.ParseSigner(s.Name, s.Keys)
			if err != nil {
				return err
			}
			s.Keys = signer.Keys

			compare(c, old, s)
			if old == nil {
				queue(p, c, client.AddSigner, s)
			} else {
				queue(p, c, client.SetSigner, s)
			}
			return nil
		},
		remove: func(c *Change, s client.Signer) error {
			for _, pattern := range s.Policies {
				if slices.Contains(policies[pattern].Signers, s.Name) {
					return fmt.Errorf("the signer can't be pruned, because the policy for %s uses it", pattern)
				}
			}

			queue(p, c, client.RemoveSigner, client.NameRequest{Name: s.Name})
			return nil
		},
	}.plan(p)
}

// policies plans the changes to repository policies.
func (p *planner) policies(ctx context.Context) changes {
	signers := remaining(p, p.file.Signers, p.current.Signers, signerName)
	policies := remaining(p, p.file.Policies, p.current.Policies, policyPattern)

	// Apply the broadest policies first, because a narrower policy may rely on the signers that it inherits from them.
	want := slices.Clone(p.file.Policies)
	slices.SortStableFunc(want, func(a, b client.Policy) int {
		return cmp.Compare(len(strings.TrimSuffix(a.Pattern, "**")), len(strings.TrimSuffix(b.Pattern, "**")))
	})

	return section[client.Policy]{
		kind: "policy",
		want: want,
		have: p.current.Policies,
		name: policyPattern,
		put: func(c *Change, old *client.Policy, policy client.Policy) error {
			if err := checkPolicy(policy, signers, policies); err != nil {
				return err
			}
			return p.putPolicy(ctx, c, old, policy)
		},
		remove: func(c *Change, old client.Policy) error {
			queue(p, c, client.RemovePolicy, client.Policy{Pattern: old.Pattern})
			return p.forecast(ctx, c, client.Policy{Pattern: old.Pattern, Unset: ruleNames(old)})
		},
	}.plan(p)
}

// putPolicy plans the creation of a policy, or its update if old isn't nil.
func (p *planner) putPolicy(ctx context.Context, c *Change, old *client.Policy, policy client.Policy) error {
	// Format the durations as the cluster does, so that another spelling of the same duration isn't a difference.
	undo, keepUsed, err := policy.Hours()
	if err != nil {
		return err
	}
	policy.Undo = client.FormatHours(undo)
	policy.KeepUsed = client.FormatHours(keepUsed)

	if old != nil {
		compare(c, old, policy)
		if len(c.Details) == 0 {
			return nil
		}

		// SetPolicy keeps the rules that a request doesn't mention, so unset those that the file no longer has.
		kept := ruleNames(policy)
		policy.Unset = slices.DeleteFunc(ruleNames(*old), func(rule string) bool { return slices.Contains(kept, rule) })
	}

	queue(p, c, client.SetPolicy, policy)
	return p.forecast(ctx, c, policy)
}

// ruleNames returns the names of the rules that a policy sets.
func ruleNames(policy client.Policy) []string {
	var names []string
	for _, rule := range client.RulesOf(policy) {
		names = append(names, rule.Name)
	}

	return names
}

// checkPolicy validates a policy against the signers and the policies that will exist once the file is applied.
func checkPolicy(policy client.Policy, signers map[string]client.Signer, policies map[string]client.Policy) error {
	if len(client.RulesOf(policy)) == 0 {
		return errors.New("the policy is empty; add a rule, such as keep_last: 10")
	}

	for _, name := range policy.Signers {
		if _, ok := signers[name]; !ok {
			return fmt.Errorf("no signer %.80q; add it to the signers section", name)
		}
	}

	mustInheritSigners := len(policy.SignedTags) > 0 && len(policy.Signers) == 0
	if !mustInheritSigners {
		return nil
	}

	for pattern, other := range policies {
		prefix, isPrefix := strings.CutSuffix(pattern, "**")
		if isPrefix && strings.HasPrefix(policy.Pattern, prefix) && len(other.Signers) > 0 {
			return nil
		}
	}

	return errors.New("signed_tags needs signers, in this policy or in one with a broader pattern")
}

// forecast sends a policy to the cluster as a dry run, which validates it. If retention would delete tags, forecast
// adds their number to the details of the change.
func (p *planner) forecast(ctx context.Context, c *Change, policy client.Policy) error {
	// Leave out the signature rules, because they may name signers that the cluster doesn't have yet.
	policy.Signers = nil
	policy.SignedTags = nil

	effect, err := client.TestPolicy.Do(ctx, p.client, policy)
	if err != nil {
		return err
	}

	if effect.Incomplete {
		c.Details = append(c.Details, fmt.Sprintf("deletes %d of the first %d tags", effect.Deletes, effect.Tags))
	} else if effect.Deletes > 0 {
		c.Details = append(c.Details, fmt.Sprintf("deletes %d of %d tags", effect.Deletes, effect.Tags))
	}

	return nil
}
