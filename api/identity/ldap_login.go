package identity

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"pier/api/auth"
)

// Check returns the user with this name and password. If provider is empty, it uses the first one that knows the name.
// If a provider doesn't answer, later ones aren't asked, because a failure must not decide which user a name means. The
// error is auth.ErrWrongLogin for an unknown name or a wrong password, and auth.ErrNoAnswer if a provider doesn't
// answer.
func (p *Providers) Check(ctx context.Context, provider, name, password string) (auth.Caller, error) {
	return p.loginAtFirstMatch(ctx, provider, loginRequest{user: name, password: password})
}

// Find returns the user with this name without checking a password. It returns the same errors as Check.
func (p *Providers) Find(ctx context.Context, name string) (auth.Caller, error) {
	return p.loginAtFirstMatch(ctx, "", loginRequest{user: name, lookupOnly: true})
}

// Revalidate returns the user with its current groups if the provider still knows it. The error is auth.ErrWrongLogin
// if it doesn't, and auth.ErrNoAnswer if the provider doesn't answer.
func (p *Providers) Revalidate(ctx context.Context, c auth.Caller) (auth.Caller, error) {
	if c.Provider == "" {
		return auth.Caller{}, auth.ErrWrongLogin
	}
	today, err := p.loginAtFirstMatch(ctx, c.Provider, loginRequest{user: cmp.Or(c.ExternalName, c.Name), lookupOnly: true})
	if err == nil && today.ExternalID != c.ExternalID { // another user has the name now
		return auth.Caller{}, auth.ErrWrongLogin
	}
	return today, err
}

func (p *Providers) loginAtFirstMatch(ctx context.Context, provider string, q loginRequest) (auth.Caller, error) {
	q.note = func(string, ...any) {}
	for _, l := range p.selected(provider) {
		if l.ldap == nil {
			continue
		}
		var c auth.Caller
		err := l.ldap.checkBackoff()
		if err == nil {
			c, err = l.login(ctx, q)
		}
		if err == nil {
			return c, nil
		}
		if r := new(rejectedError); !errors.As(err, &r) || !r.unknown {
			return auth.Caller{}, fmt.Errorf("provider %s: %w", l.Name, err)
		}
	}
	return auth.Caller{}, auth.ErrWrongLogin
}

func (l provider) login(ctx context.Context, q loginRequest) (auth.Caller, error) {
	c, err := l.ldap.login(ctx, q)
	c.Provider, c.ProviderGeneration = l.Name, l.Generation
	return c, err
}
