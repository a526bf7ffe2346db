package auth

import (
	"slices"
	"time"
)

// Renew checks a caller from a token or an earlier login against the current permissions, and returns the up-to-date
// caller. It returns false if the login has since been revoked, because the account or its identity provider was
// removed, disabled or changed, or the personal token was deleted. The caller loses any group that its provider has
// stopped reporting.
func (p *Permissions) Renew(caller Caller, now time.Time) (Caller, bool) {
	if caller.Kind == KindAnonymous {
		return caller, true
	}

	var current Caller
	var ok bool
	switch {
	case caller.isWorkload():
		rule := Provider{Name: caller.Provider, Robot: caller.Name, Generation: caller.ProviderGeneration}
		current, ok = p.WorkloadCaller(rule, caller.Until, now)
	case caller.Provider != "":
		caller.Groups = p.principals[caller.Name].stillReported(caller.Groups)
		current, ok = p.FromProvider(caller, now)
	default:
		current, ok = p.Active(caller.Name, now)
	}

	sameAccount := current.Kind == caller.Kind && current.Provider == caller.Provider && current.Name == caller.Name
	if !ok || !sameAccount {
		return Caller{}, false
	}

	principal := p.principals[caller.Name]
	if caller.PersonalToken != "" {
		if _, exists := principal.tokenOf(caller); !exists {
			return Caller{}, false
		}
	}

	formerStillValid := principal.Former != 0 && caller.Generation == principal.Former
	if caller.Generation != current.Generation && !formerStillValid {
		return Caller{}, false
	}

	return current.withLimitsOf(caller), true
}

// stillReported returns those groups of an earlier login that the user's latest login has confirmed.
func (p Principal) stillReported(groups []string) []string {
	if p.LoginGroups == nil {
		return groups
	}

	isLost := func(group string) bool { return !slices.Contains(p.LoginGroups, group) }
	return slices.DeleteFunc(slices.Clone(groups), isLost)
}

// LoginGroups returns the value of Principal.LoginGroups for the groups that a provider has reported. The result is
// sorted, and has only as many groups as a token can carry.
func (p *Permissions) LoginGroups(reported []string) []string {
	return slices.Sorted(slices.Values(boundGroups(p.SortByGrants(reported))))
}
