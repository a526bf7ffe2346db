package auth

import (
	"context"
	"crypto/sha256"
	"slices"
	"time"

	"pier/internal/limits"
)

// ExternalUsers checks passwords at identity providers. A Caller that it returns has a name, groups, the provider and
// the provider's generation. Errors are ErrWrongLogin or ErrNoAnswer.
type ExternalUsers interface {
	// Check returns the user with this name and password. If provider is empty, it asks the first provider that knows
	// the name. It rejects an empty password, which some directories accept.
	Check(ctx context.Context, provider, name, password string) (Caller, error)
	// Revalidate returns the user with its current groups, or ErrWrongLogin if the provider no longer knows the user.
	Revalidate(ctx context.Context, c Caller) (Caller, error)
}

// maxProviderRequests is the size of three separate pools: for LDAP logins, for later checks of LDAP users, and for
// OpenID logins. So a directory that hangs doesn't block OpenID logins, and password guesses don't block known users.
const maxProviderRequests = 8

// loginAtProvider checks a password at a provider, or at all of them if provider is empty. It caches results as
// loginLocal does, but asks the provider again after providerCacheTTL.
func (l *Authenticator) loginAtProvider(
	ctx context.Context, d *Permissions, provider, name, password, source string,
) (Caller, error) {
	account, from := accountKey(name), limits.SourceKey(source)
	p, _ := d.Find(name)
	p.Name = name
	seen := l.digest(p, password, from)
	in := &l.ldapPool
	if v, ok := l.cachedLogin(seen, account, from); ok {
		if c, ok := d.FromProvider(v.caller, l.now()); ok && l.now().Sub(v.at) < providerCacheTTL {
			return c, nil
		}
		in = &l.recheckPool
	}
	for _, known := range d.providers { // a result ends when a provider changes
		p.Generation += known.Generation
	}
	who, err := l.share(ctx, p, account, password, from, providerCacheTTL, func() (Caller, error) {
		return l.attempt(ctx, in, account, from, seen, func() (Caller, error) {
			who, err := l.external.Check(ctx, provider, name, password)
			if err != nil {
				return Caller{}, err
			}
			if _, ok := d.FromProvider(who, l.now()); !ok {
				return Caller{}, ErrWrongLogin
			}
			l.cacheLogin(seen, account, from, who)
			return who, nil
		})
	})
	if err != nil {
		return Caller{}, err
	}
	c, ok := d.FromProvider(who, l.now())
	if !ok {
		return Caller{}, ErrWrongLogin
	}
	return c, nil
}

// LoginExternal runs check for a login without a password, such as one with an OpenID code. It applies the limits and
// pauses of the source address. check reports a failed login as ErrWrongLogin. The error is that of check, or a
// *TooManyLoginsError.
func (l *Authenticator) LoginExternal(
	ctx context.Context, source string, check func() (Caller, error),
) (Caller, error) {
	from := limits.SourceKey(source)
	account := "\x00" + from // the user's name isn't known yet
	return l.attempt(ctx, &l.oidcPool, account, from, [sha256.Size]byte{}, check)
}

// Revalidate checks the user of a refresh token again. An LDAP directory must still know the user. An OpenID provider
// can't be asked without the user's browser, so such a login stays valid until c.Until. The error is ErrWrongLogin if
// the user is gone or has changed, a *TooManyLoginsError, or ErrNoAnswer if the directory doesn't answer.
func (l *Authenticator) Revalidate(ctx context.Context, d *Permissions, c Caller, source string) (Caller, error) {
	now, ok := d.Renew(c, l.now())
	if !ok {
		return Caller{}, ErrWrongLogin
	}
	if !d.providers[now.Provider].Passwords {
		return now, nil
	}
	lease, err := acquireSlot(ctx, &l.recheckPool, limits.SourceKey(source))
	if err != nil {
		return Caller{}, err
	}
	defer lease.Release()
	today, err := l.external.Revalidate(ctx, c)
	if err != nil {
		return Caller{}, err
	}
	today, ok = d.FromProvider(today, l.now())
	if !ok || today.Name != c.Name {
		return Caller{}, ErrWrongLogin
	}
	return today.withLimitsOf(c), nil
}

// FromProvider returns the caller for a user that a provider authenticated: name, groups, provider and generation.
// A user that is bound to the external ID keeps its name, even if the provider now has another one. Otherwise the name
// must be free, or belong to a user of the provider that isn't bound yet. The principal must be active, and its groups
// are added.
func (d *Permissions) FromProvider(c Caller, now time.Time) (Caller, bool) {
	from, known := d.providers[c.Provider]
	if !known || from.Robot != "" || from.Generation != c.ProviderGeneration || CheckName(c.Name) != nil {
		return Caller{}, false
	}
	c.Kind, c.Generation = KindUser, 0
	if name, ok := d.bound[externalUser{c.Provider, c.ExternalID}]; ok && name != c.Name {
		c.Name, c.ExternalName = name, c.Name
	}
	if _, ours := d.principals[c.Name]; !ours {
		return c, true
	}
	today, ok := d.Active(c.Name, now)
	if !ok || today.Kind != KindUser || today.Provider != c.Provider ||
		today.ExternalID != "" && today.ExternalID != c.ExternalID {
		return Caller{}, false
	}
	groups := slices.Concat(c.Groups, today.Groups)
	slices.Sort(groups)
	c.Generation, c.Groups = today.Generation, slices.Compact(groups)
	return c, true
}
