package sso

import (
	"cmp"
	"slices"

	"pier/api/access/auth"
)

const defaultGroupsClaim = "groups"

func (p Provider) groupsClaim() string { return cmp.Or(p.OIDC.GroupsClaim, defaultGroupsClaim) }

// ListsGroups reports whether the claims say which groups the user is in. If they don't, the user may still be in some.
func (p Provider) ListsGroups(claims Claims) bool { return claims.values[p.groupsClaim()] != nil }

// groups translates the groups in an ID token to Pier's group names. The result is sorted and has no duplicates.
func (p Provider) groups(claims Claims) []string {
	var groups []string
	for _, external := range claims.texts(p.groupsClaim()) {
		groups = append(groups, p.translateClaim(external)...)
	}

	slices.Sort(groups)
	return slices.Compact(groups)
}

// translateClaim returns Pier's name for one group in an ID token, or nil if the group is ignored.
func (p Provider) translateClaim(external string) []string {
	if mapped, ok := p.OIDC.Map[external]; ok {
		return []string{mapped}
	}

	prefixed := p.OIDC.Prefix + external
	if p.OIDC.All && auth.CheckName(prefixed) == nil {
		return []string{prefixed}
	}
	return nil
}

// needsGroups reports whether the settings of an OpenID provider depend on its users' groups.
func (p Provider) needsGroups() bool {
	return p.OIDC.All || len(p.OIDC.Map) > 0 || len(p.RequireGroups) > 0
}
