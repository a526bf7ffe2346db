package auth

import (
	"errors"
	"slices"
)

// Provider is an identity provider: an LDAP directory, an OpenID provider, or a trust rule for CI jobs.
type Provider struct {
	Name string
	// Generation increases whenever the provider's settings change.
	Generation uint64
	// LoginsSince is the oldest Generation whose logins are still valid. If it is 0, only the current one counts.
	LoginsSince uint64
	// Passwords is true if the provider checks passwords, as LDAP does. Logins with names that Pier doesn't know are
	// passed on to such providers.
	Passwords bool
	// Robot is the only robot that a trust rule can authenticate. It is empty for other kinds of providers.
	Robot string
}

// ErrNoAnswer means that a login can't be checked, because the user's identity provider doesn't respond.
var ErrNoAnswer = errors.New("the identity provider does not answer; try again later")

// These limits on the groups in a token keep the token small, since the client sends it with every request.
const (
	maxTokenGroups     = 64
	maxTokenGroupBytes = 1 << 10
)

// Granted filters groups down to the ones that have at least one grant. An access token doesn't need to list any other
// groups. The groups that a full token should keep come first.
func (p *Permissions) Granted(groups []string) []string {
	granted := slices.DeleteFunc(slices.Clone(groups), func(group string) bool { return !p.hasGrants(group) })
	p.prioritize(granted)
	return granted
}

// SortByGrants returns a sorted copy of groups in which the groups that have grants come first. If the list has to be
// truncated to fit in a refresh token, the groups that matter are then kept.
func (p *Permissions) SortByGrants(groups []string) []string {
	sorted := slices.Sorted(slices.Values(groups))
	withGrants := p.Granted(sorted)
	withoutGrants := slices.DeleteFunc(sorted, p.hasGrants)
	return append(withGrants, withoutGrants...)
}

func (p *Permissions) hasGrants(group string) bool {
	_, ok := p.grants[GroupSubject(group)]
	return ok
}

// boundGroups truncates a list of groups to fit in a token. This is safe, since dropping a group never adds
// permissions.
func boundGroups(groups []string) []string {
	size := 0
	for i, group := range groups {
		size += len(group)
		if i == maxTokenGroups || size > maxTokenGroupBytes {
			return groups[:i]
		}
	}

	return groups
}
