package fsm

import (
	"slices"
	"strings"

	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
	"pier/internal/pattern"
)

// SignerRule describes the signatures that policies require in a repository. If Signers is empty, none are required.
type SignerRule struct {
	Pattern    string // repository patterns of the policies that name the signers, joined by "and"
	Signers    []string
	SignedTags pattern.TagList // patterns of the tags that may only point at signed images
	// Imposed lists those of the Signers that the administrators require, rather than the owners of a namespace.
	Imposed []string
}

// SignerRuleOf extracts the required signatures from the result of State.PoliciesOf or State.MatchingPolicies.
func SignerRuleOf(applied []PolicyUse) SignerRule {
	var rule SignerRule
	var patterns []string

	for _, policy := range applied {
		if len(policy.Signers) > 0 {
			patterns = append(patterns, policy.Pattern)
		}
		if policy.Namespace == "" {
			rule.Imposed = union(rule.Imposed, policy.Signers)
		}
		rule.Signers = union(rule.Signers, policy.Signers)
		rule.SignedTags = rule.SignedTags.Union(policy.SignedTags)
	}

	rule.Pattern = strings.Join(slices.Compact(patterns), " and ")
	return rule
}

// SignerRule returns the signature requirements for a repository. It fails only if the state can't be read.
func (s *State) SignerRule(name oci.Repo) (SignerRule, error) {
	return s.query(func(tx *bolt.Tx) (SignerRule, error) {
		policies, err := policiesToMerge(tx, Draft{}, name)
		return SignerRuleOf(policies), err
	})
}

// Protects reports whether a tag may only point at signed images. Tags that are named after a digest are exempt,
// because some hold the signatures themselves.
func (r SignerRule) Protects(tag oci.Tag) bool {
	_, namesDigest := DigestInTag(tag)
	return len(r.Signers) > 0 && !namesDigest && r.SignedTags.Match(string(tag))
}
