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

func (p *planner) signers() changes {
	policies := remaining(p, p.file.Policies, p.now.Policies, policyPattern)
	return section[client.Signer]{
		kind: "signer", want: p.file.Signers, have: p.now.Signers, name: signerName,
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
					return fmt.Errorf("it can't be pruned, since the policy of %s names it", pattern)
				}
			}
			queue(p, c, client.RemoveSigner, client.NameRequest{Name: s.Name})
			return nil
		},
	}.plan(p)
}

func (p *planner) policies(ctx context.Context) changes {
	signers := remaining(p, p.file.Signers, p.now.Signers, signerName)
	all := remaining(p, p.file.Policies, p.now.Policies, policyPattern)
	want := slices.Clone(p.file.Policies)
	slices.SortStableFunc(want, func(a, b client.Policy) int { // a policy can need the signers of a wider one
		return cmp.Compare(len(strings.TrimSuffix(a.Pattern, "**")), len(strings.TrimSuffix(b.Pattern, "**")))
	})
	return section[client.Policy]{
		kind: "policy", want: want, have: p.now.Policies, name: policyPattern,
		put: func(c *Change, old *client.Policy, e client.Policy) error {
			if err := checkPolicy(e, signers, all); err != nil {
				return err
			}
			undo, keepUsed, err := e.Hours()
			if err != nil {
				return err
			}
			e.Undo, e.KeepUsed = client.FormatHours(undo), client.FormatHours(keepUsed)
			if compare(c, old, e); old != nil {
				if len(c.Details) == 0 {
					return nil
				}
				e.Unset = slices.DeleteFunc(ruleNames(*old), func(r string) bool { return slices.Contains(ruleNames(e), r) })
			}
			queue(p, c, client.SetPolicy, e)
			return p.forecast(ctx, c, e)
		},
		remove: func(c *Change, old client.Policy) error {
			queue(p, c, client.RemovePolicy, client.Policy{Pattern: old.Pattern})
			return p.forecast(ctx, c, client.Policy{Pattern: old.Pattern, Unset: ruleNames(old)})
		},
	}.plan(p)
}

func ruleNames(e client.Policy) (names []string) {
	for _, rule := range client.RulesOf(e) {
		names = append(names, rule.Name)
	}
	return names
}

// checkPolicy checks a policy against the signers and the policies that exist after the changes.
func checkPolicy(e client.Policy, signers map[string]client.Signer, all map[string]client.Policy) error {
	if len(client.RulesOf(e)) == 0 {
		return errors.New("add a rule, such as keep_last: 10")
	}
	for _, name := range e.Signers {
		if _, ok := signers[name]; !ok {
			return fmt.Errorf("no signer %.80q; add it to signers", name)
		}
	}
	if len(e.SignedTags) == 0 || len(e.Signers) > 0 {
		return nil
	}
	for pattern, other := range all {
		prefix, isWide := strings.CutSuffix(pattern, "**")
		if isWide && strings.HasPrefix(e.Pattern, prefix) && len(other.Signers) > 0 {
			return nil
		}
	}
	return errors.New("signed_tags needs signers, in this policy or in one with a shorter pattern")
}

// forecast lets the cluster check a request, and adds to the change how many tags would be deleted.
func (p *planner) forecast(ctx context.Context, c *Change, in client.Policy) error {
	in.Signers, in.SignedTags = nil, nil // the signers may not exist yet
	effect, err := client.TestPolicy.Do(ctx, p.client, in)
	if effect.Incomplete {
		c.Details = append(c.Details, fmt.Sprintf("deletes %d of the first %d tags", effect.Deletes, effect.Tags))
	} else if effect.Deletes > 0 {
		c.Details = append(c.Details, fmt.Sprintf("deletes %d of %d tags", effect.Deletes, effect.Tags))
	}
	return err
}
