package auth

import (
	"context"
	"errors"
	"strings"

	"pier/internal/limits"
)

// Login returns the caller with this name and password. source is the client's address without a port. The error is
// ErrWrongLogin (also for an unknown name), a *TooManyLoginsError, or ErrNoAnswer if the user's provider doesn't
// answer.
func (l *Authenticator) Login(ctx context.Context, d *Permissions, name, password, source string) (Caller, error) {
	// A revoked token is no password. A directory would count it as a failure, and lock the account.
	if provider, there, ok := d.providerFor(name); ok && !IsSecret(password) {
		return l.loginAtProvider(ctx, d, provider, there, password, source)
	}
	return l.loginLocal(ctx, d, name, password, source)
}

// HasAccount reports whether a user or robot has a name, here or in a directory. find looks a name up in the
// directories. The error is a *TooManyLoginsError or ErrNoAnswer.
func (l *Authenticator) HasAccount(
	ctx context.Context, d *Permissions, name, source string, find func(context.Context, string) (Caller, error),
) (bool, error) {
	_, there, atProvider := d.providerFor(name)
	_, local := d.principals[name]
	if _, known := d.principals[there]; local || known || !atProvider {
		return local || known, nil
	}
	lease, err := acquireSlot(ctx, &l.ldapPool, limits.SourceKey(source))
	if err != nil {
		return false, err
	}
	defer lease.Release()
	if _, err = find(ctx, there); errors.Is(err, ErrWrongLogin) {
		return false, nil
	}
	return err == nil, err
}

// providerFor reports whether a provider checks the password for this name. It also returns the provider and the name
// to use there. An empty provider means any provider that knows the name. Names at providers are lower case:
// directories treat Alice and alice as one user, so a ban of one must cover the other.
func (d *Permissions) providerFor(name string) (provider, there string, ok bool) {
	there = strings.ToLower(name)
	if p, ours := d.principals[name]; !d.passwords || CheckName(name) != nil || ours && p.Provider == "" {
		return "", "", false
	}
	p, ours := d.principals[there]
	if ours && (p.Disabled || !d.providers[p.Provider].Passwords) {
		return "", "", false
	}
	return p.Provider, there, true
}
