package auth

import (
	"slices"
	"time"
)

// Renew checks a caller from a token or an earlier login against the current permissions, and returns the up-to-date
// caller. It returns false if the login has since been revoked, because the account or its identity provider was
// removed, disabled or changed, the personal token was deleted, or the session has ended. It also returns false while
// the user is suspended. The caller's groups follow what its provider reports.
func (p *Permissions) Renew(caller Caller, now time.Time) (Caller, bool) {
	current, ok := p.renewEvenIfSuspended(caller, now)
	if !ok || p.CheckSuspension(current) != nil {
		return Caller{}, false
	}
	return current, true
}

// IsRevoked reports whether Renew refuses a caller for good, and not just during a suspension.
func (p *Permissions) IsRevoked(caller Caller, now time.Time) bool {
	_, ok := p.renewEvenIfSuspended(caller, now)
	return !ok
}

func (p *Permissions) renewEvenIfSuspended(caller Caller, now time.Time) (Caller, bool) {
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
		caller.Groups = p.principals[caller.Name].reportedGroups(caller)
		current, ok = p.FromProvider(caller, now)
	default:
		current, ok = p.Active(caller.Name, now)
	}

	sameAccount := current.Kind == caller.Kind && current.Provider == caller.Provider && current.Name == caller.Name
	if !ok || !sameAccount {
		return Caller{}, false
	}

	principal := p.principals[caller.Name]
	if principal.Ended.Includes(caller.Session) {
		return Caller{}, false
	}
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

// reportedGroups returns the provider's groups for an earlier login. Unless renewals keep the record current, it can
// only take groups away. A client certificate proves no login at the provider, so it gains none either.
func (p Principal) reportedGroups(login Caller) []string {
	if p.LoginGroups == nil {
		return login.Groups
	}
	if p.Renewed && !login.Certificate {
		return slices.DeleteFunc(slices.Clone(p.LoginGroups), func(group string) bool { return group == "" })
	}

	isLost := func(group string) bool { return !slices.Contains(p.LoginGroups, group) }
	return slices.DeleteFunc(slices.Clone(login.Groups), isLost)
}

// LoginGroups returns the value of Principal.LoginGroups for the groups that a provider has reported. The result is
// sorted, and has only as many groups as a token can carry.
func (p *Permissions) LoginGroups(reported []string) []string {
	return slices.Sorted(slices.Values(boundGroups(p.SortByGrants(reported))))
}
