package auth

import (
	"errors"
	"slices"
)

// Provider is an identity provider: an LDAP directory, an OpenID provider, or a trust rule for CI jobs.
type Provider struct {
	Name string
	// Generation grows with each change of the settings, which invalidates earlier logins.
	Generation uint64
	// Passwords is true if the provider checks passwords. It is then asked about names that the cluster doesn't know.
	Passwords bool
	// Robot is the only robot that a trust rule can authenticate; empty for other providers.
	Robot string
}

// ErrNoAnswer means that the provider of a user doesn't answer, so the login can't be checked.
var ErrNoAnswer = errors.New("the identity provider does not answer; try again later")

// Limits for the groups in a token, which a client sends with each request.
const (
	maxTokenGroups     = 64
	maxTokenGroupBytes = 1 << 10
)

// Granted returns the groups that have grants. An access token needs no others.
func (d *Permissions) Granted(groups []string) []string {
	return slices.DeleteFunc(slices.Clone(groups), func(g string) bool { return !d.hasGrants(g) })
}

// SortByGrants returns all groups, those with grants first, because a refresh token may not have room for all.
func (d *Permissions) SortByGrants(groups []string) []string {
	sorted := slices.Sorted(slices.Values(groups))
	return append(d.Granted(sorted), slices.DeleteFunc(sorted, d.hasGrants)...)
}

func (d *Permissions) hasGrants(group string) bool {
	_, ok := d.grants[GroupSubject(group)]
	return ok
}

// boundGroups drops the groups that don't fit into a token. Dropping a group only takes rights away.
func boundGroups(groups []string) []string {
	size := 0
	for i, g := range groups {
		if size += len(g); i == maxTokenGroups || size > maxTokenGroupBytes {
			return groups[:i]
		}
	}
	return groups
}
