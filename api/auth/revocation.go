package auth

import "time"

// Renew checks a caller from a token or an earlier login against the current permissions, and returns the up-to-date
// caller. It returns false if the login has since been revoked, because the account or its identity provider was
// removed, disabled or changed, or the personal token was deleted.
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
