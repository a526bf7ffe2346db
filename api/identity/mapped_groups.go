package identity

import (
	"maps"
	"slices"
	"strings"
)

// MappedGroups returns the groups in Pier that the provider's settings name explicitly.
func (p Provider) MappedGroups() []string {
	switch {
	case p.OIDC != nil:
		return slices.Sorted(maps.Values(p.OIDC.Map))
	case p.LDAP != nil:
		return slices.Sorted(maps.Values(p.LDAP.Groups.Map))
	}
	return nil
}

// MayAssign reports whether a login through the provider can make a user a member of a group in Pier.
func (p Provider) MayAssign(group string) bool {
	switch {
	case slices.Contains(p.MappedGroups(), group):
		return true
	case p.OIDC != nil:
		return p.OIDC.All && strings.HasPrefix(group, p.OIDC.Prefix)
	case p.LDAP != nil:
		return p.LDAP.Groups.All && strings.HasPrefix(group, p.LDAP.Groups.Prefix)
	}
	return false
}
