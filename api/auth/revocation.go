package auth

import "time"

// Renew returns the caller of a token as the permissions know it now. It fails if the principal or its provider was
// removed, disabled or changed since the token was issued, or if its personal token was revoked.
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
	if !ok || today.Kind != c.Kind || today.Provider != c.Provider || today.Name != c.Name {
		return Caller{}, false
	}
	p := d.principals[c.Name]
	if _, ok := p.tokenOf(c); !ok && c.PersonalToken != "" {
		return Caller{}, false
	}
	if c.Generation != today.Generation && (p.Former == 0 || c.Generation != p.Former) {
		return Caller{}, false
	}
	return today.withLimitsOf(c), true
}
