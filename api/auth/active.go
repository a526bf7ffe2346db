package auth

import "time"

// Active returns the caller for a principal, unless the principal is unknown, disabled or expired, or its provider
// was removed.
func (d *Permissions) Active(name string, now time.Time) (Caller, bool) {
	p, ok := d.principals[name]
	if !ok || p.Disabled || !p.Expires.IsZero() && !now.Before(p.Expires) {
		return Caller{}, false
	}
	from, known := d.providers[p.Provider]
	if p.Provider != "" && !known {
		return Caller{}, false
	}
	return Caller{
		Kind: p.Kind, Name: p.Name, Groups: p.Groups, Generation: p.Generation, Provider: p.Provider,
		ProviderGeneration: from.Generation, ExternalID: p.ExternalID,
	}, true
}
