package apply

import (
	"context"
	"errors"

	"pier/api/access/sso"
	"pier/api/client"
)

// canKeepSecret reports whether the cluster would accept a change of a provider that doesn't repeat its secret.
func canKeepSecret(old, entry provider) bool {
	_, err := sso.KeepSecret(old.Provider, entry.Provider)
	return err == nil
}

// replaceKeepingSecret plans the replacement of a provider whose secret stays in the cluster.
func (p *planner) replaceKeepingSecret(ctx context.Context, c *Change, old, entry provider, suspends bool) error {
	request := func(settings client.Provider) client.ProviderRequest {
		return client.ProviderRequest{Provider: settings, Replace: true, KeepSecret: true}
	}

	if suspends {
		p.queue(c.addInterim(), client.AddProvider, request(admittingNobody(old.Provider)))
	}

	// A bind DN is valid only together with a password.
	checked := entry.Shown()
	if checked.LDAP != nil && checked.LDAP.BindDN != "" {
		checked.LDAP.BindPassword = placeholder
	}
	if err := errors.Join(sso.Check(checked), checkStorable(c, checked)); err != nil {
		return err
	}

	return p.tryAndQueue(ctx, c, request(entry.Shown()))
}

// admittingNobody returns a copy of a provider that finds no user's name. Unlike suspendProvider, it leaves the servers
// as they are, so that the provider can keep its secret.
func admittingNobody(settings client.Provider) client.Provider {
	suspended := settings.Shown()

	if suspended.LDAP != nil {
		suspended.LDAP.NameAttribute = placeholder
		suspended.LDAP.Filter = "(" + placeholder + "={user})"
	}
	if suspended.OIDC != nil {
		suspended.OIDC.NameClaim = placeholder
	}

	return suspended
}
