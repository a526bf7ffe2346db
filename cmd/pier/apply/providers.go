package apply

import (
	"context"
	"errors"

	"pier/api/access/sso"
	"pier/api/client"
	"pier/internal/cafile"
)

// provider is an entry in the providers section of a file.
type provider struct {
	client.Provider
	// SecretFile holds the bind password of an LDAP provider, or the client secret of an OpenID provider.
	SecretFile SecretFile `json:"secret_file"`
}

// providers plans the changes to identity providers.
func (p *planner) providers(ctx context.Context) changes {
	return section[provider]{
		kind: "provider",
		want: p.file.Providers,
		have: p.current.Providers,
		name: func(entry provider) string { return entry.Name },
		put:  func(c *Change, old *provider, entry provider) error { return p.putProvider(ctx, c, old, entry) },
		remove: func(c *Change, entry provider) error {
			if p.caller.mayUse(entry) {
				return errLockout
			}

			p.queue(c, client.RemoveProvider, client.NameRequest{Name: entry.Name})
			return nil
		},
	}.plan(p)
}

// putProvider plans the creation of an identity provider, or its replacement if old isn't nil.
func (p *planner) putProvider(ctx context.Context, c *Change, old *provider, entry provider) error {
	c.compare(old, entry)
	c.needsAccessControl = true

	switch {
	case old != nil && p.caller.mayUse(entry):
		c.stage = stageCaller
		if len(c.Details) > 0 {
			p.Warn("provider " + entry.Name + " changes last, because your login may depend on it; " +
				"until then, new grants also apply to the users that it admits now")
		}
	case len(c.Details) > 0:
		c.stage = stageSwitch
	default:
		c.stage = stageWiden
	}

	if !p.needsSecrets(c, entry.SecretFile) {
		return nil
	}

	if err := cafile.Check(sso.Provider{Provider: entry.Provider}.CA()); err != nil {
		return err
	}

	effect, err := client.PlanProvider.Do(ctx, p.client, entry.Provider.Shown())
	if err != nil {
		return err
	}

	// Suspending a provider logs out all its users, so only a change that does so anyway may begin with that.
	suspends := c.stage == stageSwitch && effect.Everyone

	if old != nil {
		if effect.AffectsUsers() {
			c.Details = append(c.Details, effect.Describe())
			c.revokesLogins = true
		}

		if canKeepSecret(*old, entry) && p.keepsSecret(c, entry.SecretFile) {
			return p.replaceKeepingSecret(ctx, c, *old, entry, suspends)
		}
	}

	if suspends {
		p.queue(c.addInterim(), client.AddProvider, suspendProvider(entry.Name))
	}

	// Shown returns a copy, which keeps the secret out of the caller's File.
	settings := entry.Shown()

	switch {
	case settings.LDAP != nil:
		settings.LDAP.BindPassword, err = entry.SecretFile.optionalLine(p.locateSecret)
	case settings.OIDC != nil:
		settings.OIDC.ClientSecret, err = entry.SecretFile.optionalLine(p.locateSecret)
	}
	if err != nil {
		return err
	}

	if err := errors.Join(sso.Check(settings), checkStorable(c, settings)); err != nil {
		return err
	}
	return p.tryAndQueue(ctx, c, client.ProviderRequest{Provider: settings, Replace: old != nil})
}

// tryAndQueue has the node try a provider's new settings, and adds the request to the change.
func (p *planner) tryAndQueue(ctx context.Context, c *Change, request client.ProviderRequest) error {
	check, err := p.client.TrySettings(ctx, request)
	if err != nil {
		return err
	}

	if check.StoredWork {
		c.Details = append(c.Details, check.Describe())
		c.revokesLogins = true
	} else if check.Failure != "" {
		p.Warn("provider " + request.Provider.Name + ": " + check.Describe())
	}

	p.queue(c, client.AddProvider, request)
	return nil
}

// suspendProvider returns a request that replaces a provider with one that admits nobody. Removing the provider instead
// would also remove its users.
func suspendProvider(name string) client.ProviderRequest {
	unreachable := &client.OIDC{Issuer: "https://" + placeholder + ".invalid", ClientID: placeholder}
	return client.ProviderRequest{Provider: client.Provider{Name: name, OIDC: unreachable}, Replace: true}
}
