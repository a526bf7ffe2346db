package fsm

import (
	"cmp"
	"slices"

	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// Draft holds what a preview assumes instead of the stored state. The zero value assumes nothing.
type Draft struct {
	// IsFinalized combines the policies as the cluster will once its upgrade is finalized.
	IsFinalized bool

	byPattern map[string][]Policy
}

// NewDraft returns a draft in which each of the policies replaces the stored one with the same key. A policy without
// rules removes the stored one.
func NewDraft(policies ...Policy) Draft {
	draft := Draft{byPattern: make(map[string][]Policy, len(policies))}
	for _, policy := range policies {
		draft.byPattern[policy.Pattern] = append(draft.byPattern[policy.Pattern], policy)
	}
	return draft
}

// overlay applies the draft to the result of policiesAt, which it may modify.
func (d Draft) overlay(stored []PolicyUse, name oci.Repo) []PolicyUse {
	if len(d.byPattern) == 0 {
		return stored
	}

	patterns := slices.Compact(PatternsOf(name))
	compare := func(stored PolicyUse, drafted Policy) int {
		bySpecificity := slices.Index(patterns, stored.Pattern) - slices.Index(patterns, drafted.Pattern)
		return cmp.Or(bySpecificity, cmp.Compare(stored.Namespace, drafted.Namespace))
	}

	for _, candidate := range patterns {
		for _, drafted := range d.byPattern[candidate] {
			i, isStored := slices.BinarySearchFunc(stored, drafted, compare)
			if !isStored {
				stored = slices.Insert(stored, i, PolicyUse{})
			}
			stored[i].Policy = drafted
		}
	}
	return slices.DeleteFunc(stored, PolicyUse.IsEmpty)
}

// policiesToMerge returns the policies whose patterns cover a repository or a policy pattern, most specific first, in
// the form that merge takes. A policy that makes an exception for the name has no rules, and only that exception.
func policiesToMerge(tx *bolt.Tx, draft Draft, name oci.Repo) ([]PolicyUse, error) {
	stored, err := policiesAt(tx, name)
	if err != nil {
		return nil, err
	}

	policies := draft.overlay(stored, name)
	if len(policies) == 0 {
		return nil, nil
	}

	for i, policy := range policies {
		if exception := policy.exceptionFor(name); exception != "" {
			policies[i] = PolicyUse{Pattern: policy.Pattern, Namespace: policy.Namespace, Except: []string{exception}}
		}
	}

	if draft.IsFinalized || storedLevel(tx) >= levelLeases {
		setGateAges(policies)
	} else {
		overrideProtections(policies)
	}
	return policies, nil
}

// policyOf returns the effective rules for a repository, merged from all matching policies. Pattern and Quota aren't
// set.
func policyOf(tx *bolt.Tx, name oci.Repo) (Policy, error) {
	policies, err := policiesToMerge(tx, Draft{}, name)
	return merge(policies), err
}

// policyOf returns the effective rules for a repository, and caches them for the current command. A command may need
// the rules for each of thousands of tags, and a name can match more than a hundred patterns.
func (c *change) policyOf(name oci.Repo) Policy {
	if c.rules.index != c.index || c.rules.repo != name {
		matching, err := policiesToMerge(c.tx, Draft{}, name)
		c.noteError(err)
		c.rules = cachedRules{index: c.index, repo: name, policy: merge(matching), matching: matching}
	}

	return c.rules.policy
}

// cachedRules holds the effective rules for one repository. They are only valid for the command at the given log index.
type cachedRules struct {
	index    uint64
	repo     oci.Repo
	policy   Policy
	matching []PolicyUse
}

// Policies returns all policies, sorted by pattern and namespace. It fails only if the state can't be read.
func (s *State) Policies() ([]PolicyUse, error) {
	return s.query(allPolicies)
}

// MatchingPolicies returns the policies that apply to a repository, or to the repositories of a policy pattern, most
// specific first. Unlike PoliciesOf, it doesn't merge them. It fails only if the state can't be read.
func (s *State) MatchingPolicies(name string) ([]PolicyUse, error) {
	return s.MatchingPoliciesWith(Draft{}, name)
}

// MatchingPoliciesWith is like MatchingPolicies, but previews a draft.
func (s *State) MatchingPoliciesWith(draft Draft, name string) ([]PolicyUse, error) {
	return s.query(func(tx *bolt.Tx) ([]PolicyUse, error) {
		policies, err := policiesToMerge(tx, draft, oci.Repo(name))
		return slices.DeleteFunc(policies, PolicyUse.IsEmpty), err
	})
}

// PoliciesOf returns the policies whose patterns cover a repository, most specific first, and the effective rules that
// result from them. Each policy has only the rules that are in effect, and the exceptions that concern the repository.
// PoliciesOf fails only if the state can't be read.
func (s *State) PoliciesOf(r oci.Repo) (applied []PolicyUse, rules Policy, err error) {
	return s.PoliciesWith(Draft{}, string(r))
}

// PoliciesWith is like PoliciesOf, but previews a draft. The name can be a repository or a policy pattern.
func (s *State) PoliciesWith(draft Draft, name string) (applied []PolicyUse, rules Policy, err error) {
	applied, err = s.query(func(tx *bolt.Tx) ([]PolicyUse, error) {
		return policiesToMerge(tx, draft, oci.Repo(name))
	})
	if err != nil {
		return nil, Policy{}, err
	}

	isUnrelated := func(exception string) bool {
		return !PatternCovers(exception, name) && !PatternCovers(name, exception)
	}
	for i, policy := range applied {
		applied[i].Except = slices.DeleteFunc(slices.Clone(policy.Except), isUnrelated)
	}

	rules = merge(applied)
	return applied, rules, nil
}
