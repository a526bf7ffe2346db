package sso

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// Revocation says why replacing the settings of old with those of changed must revoke logins. The reason is empty if
// they can all stay valid. Otherwise, only the users who have one of the spared groups in Pier may stay logged in.
func Revocation(old, changed Provider) (reason string, spared []string) {
	isExcluded := func(group string) bool { return !changed.admits(group) }
	addsRequirement := len(old.RequireGroups) == 0 && len(changed.RequireGroups) > 0

	switch {
	case !hasSameSource(old, changed):
		return "the source of the users' names or groups changes", nil
	case !keepsMappings(old, changed):
		return "a group's mapping is changed or removed", nil
	case addsRequirement || slices.ContainsFunc(old.RequireGroups, isExcluded):
		return "their mapped groups don't show that they are in a required group", provingGroups(old, changed)
	}
	return "", nil
}

// hasSameSource reports whether both providers get the same users and groups from the same place.
func hasSameSource(old, changed Provider) bool {
	switch {
	case !slices.Equal(old.source(), changed.source()):
		return false
	case old.LDAP != nil:
		// The servers of one provider are replicas, so any common server shows that the directory is the same.
		return slices.ContainsFunc(old.LDAP.URLs, func(url string) bool { return slices.Contains(changed.LDAP.URLs, url) })
	}

	// A login doesn't record whether it came from an ID token that is no longer trusted.
	return changed.OIDC.IDTokens || !old.OIDC.IDTokens
}

// source lists the settings that determine a user's name, and the user's groups at the provider.
func (p Provider) source() []string {
	switch p.Kind() {
	case "oidc":
		return []string{p.OIDC.Issuer, p.OIDC.ClientID, p.nameClaim(), p.groupsClaim()}
	case "ldap":
		groups := p.LDAP.Groups
		return []string{
			p.LDAP.Base, cmp.Or(p.LDAP.Filter, defaultFilter), cmp.Or(p.LDAP.NameAttribute, defaultName),
			groups.Base, groups.Filter, cmp.Or(groups.Attribute, defaultGroups),
		}
	}
	return nil
}

// keepsMappings reports whether each of the provider's groups still gives all the groups in Pier that it gave before.
func keepsMappings(old, changed Provider) bool {
	before, after := old.mapping(), changed.mapping()
	if before.All && (!after.All || before.Prefix != after.Prefix) {
		return false
	}

	oldNames, newNames := old.translator(), changed.translator()
	mapped := slices.AppendSeq(slices.Collect(maps.Keys(before.Map)), maps.Keys(after.Map))
	for _, external := range mapped {
		for _, name := range oldNames(external) {
			if !slices.Contains(newNames(external), name) {
				return false
			}
		}
	}
	return true
}

// provingGroups returns the groups in Pier that old has given only to users whom changed admits. Pier doesn't record a
// user's groups at the provider, so it has to infer them.
func provingGroups(old, changed Provider) []string {
	mapping, translate := old.mapping(), old.translator()

	var groups []string
	for _, required := range changed.RequireGroups {
		groups = append(groups, translate(required)...)
	}

	return slices.DeleteFunc(groups, func(group string) bool {
		for external, name := range mapping.Map {
			if name == group && !changed.admits(external) {
				return true
			}
		}

		// With LDAP, this name is never admitted, because groups with different DNs can share it.
		namesake, hasPrefix := strings.CutPrefix(group, mapping.Prefix)
		return mapping.All && hasPrefix && !changed.admits(namesake)
	})
}
