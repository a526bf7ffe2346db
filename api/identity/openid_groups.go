package identity

import (
	"cmp"
	"slices"

	"pier/api/auth"
)

const defaultGroupsClaim = "groups"

func (p Provider) groupsClaim() string { return cmp.Or(p.OIDC.GroupsClaim, defaultGroupsClaim) }

// groups translates the groups in an ID token to Pier's group names. The result is sorted and has no duplicates.
func (p Provider) groups(claims Claims) []string {
	var groups []string
	for _, external := range claims.texts(p.groupsClaim()) {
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
