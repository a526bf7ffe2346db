package identity

import (
	"cmp"
	"slices"

	"pier/api/auth"
)

const defaultGroupsClaim = "groups"

// groups translates the groups in an ID token to Pier's group names. The result is sorted and has no duplicates.
func (p Provider) groups(claims Claims) []string {
	claim := cmp.Or(p.OIDC.GroupsClaim, defaultGroupsClaim)

	var groups []string
	for _, external := range claims.texts(claim) {
		if mapped, ok := p.OIDC.Map[external]; ok {
			groups = append(groups, mapped)
			continue
		}

		prefixed := p.OIDC.Prefix + external
		if p.OIDC.All && auth.CheckName(prefixed) == nil {
			groups = append(groups, prefixed)
		}
	}

	slices.Sort(groups)
	return slices.Compact(groups)
}
