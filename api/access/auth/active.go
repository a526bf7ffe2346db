package auth

import "time"

// Active returns the named user or robot as a Caller, without checking any credentials. It returns false if the account
// is unknown, disabled or expired, or if its identity provider has been removed.
func (p *Permissions) Active(name string, now time.Time) (Caller, bool) {
	principal, ok := p.principals[name]
	expired := !principal.Expires.IsZero() && !now.Before(principal.Expires)
	if !ok || principal.Disabled || expired {
		return Caller{}, false
	}

	provider, providerExists := p.providers[principal.Provider]
	if principal.Provider != "" && !providerExists {
		return Caller{}, false
	}

	return Caller{
		Kind:               principal.Kind,
		Name:               principal.Name,
		Groups:             principal.Groups,
		Generation:         principal.Generation,
		Provider:           principal.Provider,
		ProviderGeneration: provider.Generation,
		ExternalID:         principal.ExternalID,
	}, true
}
