package sso

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"pier/api/access/auth"
	"pier/internal/outcome"
)

// Check verifies a name and password against an LDAP provider, and returns the user. If provider is empty, Check uses
// the first provider that knows the name. If a provider doesn't respond, Check fails instead of trying the next one,
// because an outage must not change which user a name refers to.
//
// Check returns auth.ErrWrongLogin for an unknown name or a wrong password, and auth.ErrNoAnswer if a provider doesn't
// respond.
func (p *Providers) Check(ctx context.Context, provider, name, password string) (auth.Caller, error) {
	return p.loginAtFirstMatch(ctx, provider, loginRequest{user: name, password: password})
}

// Find looks up a user by name in the LDAP providers, without checking a password. It returns auth.ErrWrongLogin if no
// provider knows the user, and auth.ErrNoAnswer if a provider doesn't respond.
func (p *Providers) Find(ctx context.Context, name string) (auth.Caller, error) {
	return p.loginAtFirstMatch(ctx, "", loginRequest{user: name, lookupOnly: true})
}

// Revalidate checks that a user who logged in earlier still exists in the LDAP directory, and returns the user with
// up-to-date groups. It returns auth.ErrWrongLogin if the user no longer exists, and auth.ErrNoAnswer if the provider
// doesn't respond.
func (p *Providers) Revalidate(ctx context.Context, caller auth.Caller) (auth.Caller, error) {
	if caller.Provider == "" {
		return auth.Caller{}, auth.ErrWrongLogin
	}

	request := loginRequest{user: cmp.Or(caller.ExternalName, caller.Name), lookupOnly: true}
	current, err := p.loginAtFirstMatch(ctx, caller.Provider, request)
	if err != nil {
		return auth.Caller{}, err
	}

	if current.ExternalID != caller.ExternalID {
		// The directory has reassigned the name to a different person.
		return auth.Caller{}, auth.ErrWrongLogin
	}

	return current, nil
}

// loginAtFirstMatch tries the LDAP providers in order, and moves on to the next only if a provider doesn't know the
// user. If providerName isn't empty, only that provider is tried.
func (p *Providers) loginAtFirstMatch(
	ctx context.Context, providerName string, request loginRequest,
) (auth.Caller, error) {
	request.note = func(string, ...any) {}

	for _, provider := range p.selected(providerName) {
		if provider.ldap == nil {
			continue
		}

		if err := provider.ldap.checkBackoff(); err != nil {
			return auth.Caller{}, fmt.Errorf("provider %s: %w", provider.Name, err)
		}

		caller, err := provider.login(ctx, request)
		if err == nil || errors.Is(err, auth.ErrNoAnswer) {
			p.Outcomes.Request(outcome.Provider.With(provider.Name), outcome.Subject{}, err)
		}

		if rejection, ok := errors.AsType[*rejectedError](err); ok && rejection.unknown {
			continue
		}
		if err != nil {
			return auth.Caller{}, fmt.Errorf("provider %s: %w", provider.Name, err)
		}

		return caller, nil
	}

	return auth.Caller{}, auth.ErrWrongLogin
}

// login sends the request to the provider's directory, and records in the result which provider the user came from.
func (p provider) login(ctx context.Context, request loginRequest) (auth.Caller, error) {
	caller, err := p.ldap.login(ctx, request)
	caller.Provider = p.Name
	caller.ProviderGeneration = p.Generation

	if excluded, ok := errors.AsType[*ExcludedError](err); ok {
		excluded.User = caller
	}
	return caller, err
}
