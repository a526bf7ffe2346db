package auth

import "time"

// Renew returns the caller of a token as the permissions know it now. It fails if the principal or its provider was
// removed, disabled or changed since the token was issued.
func (d *Permissions) Renew(c Caller, now time.Time) (Caller, bool) {
	var today Caller
	ok := false
	switch {
	case c.Kind == KindAnonymous:
		return c, true
	case c.isWorkload():
		rule := Provider{Name: c.Provider, Robot: c.Name, Generation: c.ProviderGeneration}
		today, ok = d.WorkloadCaller(rule, c.Until, now)
	case c.Provider != "":
		today, ok = d.FromProvider(c, now)
	default:
		today, ok = d.Active(c.Name, now)
	}
	if !ok || today.Kind != c.Kind || today.Provider != c.Provider {
		return Caller{}, false
	}
	if former := d.principals[c.Name].Former; c.Generation != today.Generation && (former == 0 || c.Generation != former) {
		return Caller{}, false
	}
	today.Scope, today.Until = c.Scope, c.Until
	return today, true
}
