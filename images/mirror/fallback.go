package mirror

import (
	"slices"

	"pier/fsm"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// A client that uses Pier as a mirror falls back to the upstream when Pier refuses an image, and so bypasses a
// signature policy. Pier can't prevent that, but it can tell the administrator which upstreams are affected.

// SignedUnder returns the names of the upstreams for whose images a policy requires signatures.
func (all Upstreams) SignedUnder(policy fsm.Policy) []string {
	var names []string
	for _, u := range all {
		if u.isSignedUnder(policy) {
			names = append(names, u.Name)
		}
	}
	return names
}

// RequiresSignatures reports whether any policy requires signatures for images of an upstream. It fails only if this
// node's state can't be read.
func (m *Mirror) RequiresSignatures(u Upstream) (bool, error) {
	policies, err := m.cfg.State.Policies()
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(policies, func(p fsm.PolicyUse) bool { return u.isSignedUnder(p.Policy) }), nil
}

func (u Upstream) isSignedUnder(policy fsm.Policy) bool {
	if len(policy.Signers) == 0 && len(policy.SignedTags) == 0 {
		return false
	}

	_, coversPart := below(u.As, policy.Pattern)
	coversAll := policy.Matches(oci.Repo(u.As + "/**"))
	return coversPart || coversAll
}

// MayFetchFor implements images.Mirrors.
func (m *Mirror) MayFetchFor(policyPattern string) bool {
	return slices.ContainsFunc(m.Upstreams(), func(u Upstream) bool {
		mirrored := string(pattern.Namespace(u.As).Pattern())
		return !u.Offline && (fsm.PatternCovers(mirrored, policyPattern) || fsm.PatternCovers(policyPattern, mirrored))
	})
}
