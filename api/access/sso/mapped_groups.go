package sso

import (
	"maps"
	"slices"
	"strings"

	"pier/api/access/auth"
	"pier/api/client"
)

// mapping returns the settings that translate groups, in the same form for both kinds of provider.
func (p Provider) mapping() client.LDAPGroups {
	switch {
	case p.OIDC != nil:
		return client.LDAPGroups{Map: p.OIDC.Map, All: p.OIDC.All, Prefix: p.OIDC.Prefix}
	case p.LDAP != nil:
		return p.LDAP.Groups
	}
	return client.LDAPGroups{}
}

// MappedGroups returns the groups in Pier that the provider's settings name explicitly.
func (p Provider) MappedGroups() []string { return slices.Sorted(maps.Values(p.mapping().Map)) }

// MayAssign reports whether a login through the provider can make a user a member of a group in Pier.
func (p Provider) MayAssign(group string) bool {
	mapping := p.mapping()
	return slices.Contains(p.MappedGroups(), group) || (mapping.All && strings.HasPrefix(group, mapping.Prefix))
}

// translator returns a function that gives Pier's names for one of the provider's groups.
func (p Provider) translator() func(external string) []string {
	if p.LDAP != nil {
		return newGroupMap(p.LDAP.Groups).translate
	}
	return p.translateClaim
}

// admits reports whether a member of these groups at the provider may log in.
func (p Provider) admits(external ...string) bool {
	for _, required := range p.RequireGroups {
		for _, group := range external {
			if group == required || (p.LDAP != nil && isSameDN(group, required)) {
				return true
			}
		}
	}
	return len(p.RequireGroups) == 0
}

// ExcludedError means that a provider knows a user, who is in none of the required groups. It matches
// auth.ErrWrongLogin.
type ExcludedError struct{ User auth.Caller }

func (e *ExcludedError) Error() string {
	return "the provider " + e.User.Provider + " doesn't list " + e.User.Name + " in any group that may log in " +
		"here; ask an administrator which groups --require-group admits"
}

// Unwrap returns auth.ErrWrongLogin.
func (e *ExcludedError) Unwrap() error { return auth.ErrWrongLogin }
