package auth

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"slices"
	"time"

	"pier/internal/limits"
)

// ExternalUsers checks passwords against identity providers. The callers that it returns have their name, groups,
// external ID, provider and provider generation set. Its methods return ErrWrongLogin if the user is rejected, and
// ErrNoAnswer if the provider doesn't respond.
type ExternalUsers interface {
	// Check returns the user with this name and password. If provider is empty, it uses the first provider that knows
	// the name. Check must reject an empty password, which some directories would accept. It must also limit how often
	// a refused password reaches the provider.
	Check(ctx context.Context, provider, name, password string) (Caller, error)
	// Revalidate returns the user with up-to-date groups, or ErrWrongLogin if the provider no longer knows the user.
	Revalidate(ctx context.Context, caller Caller) (Caller, error)
}

// maxProviderRequests limits concurrent requests to identity providers. It applies separately to LDAP logins, rechecks
// of known LDAP users, and OpenID logins. That way an unresponsive directory can't block OpenID logins, and password
// guesses can't block known users.
const maxProviderRequests = 8

// loginAtProvider checks a password against the named identity provider, or against each in turn if provider is empty.
// It caches successful logins as loginLocal does, but asks the provider again after providerCacheTTL.
func (a *Authenticator) loginAtProvider(
	ctx context.Context, perms *Permissions, provider, name, password, source string,
) (Caller, error) {
	account := accountKey(name)
	from := limits.SourceKey(source)

	principal, _ := perms.findForLogin(name)
	principal.Name = name // The user may not have a stored record yet.
	digest := a.digest(principal, password, from)

	pool := &a.ldapPool
	if cached, ok := a.cachedLogin(digest, account, from); ok {
		caller, valid := perms.FromProvider(cached.caller, a.now())
		hasSameSettings := caller.ProviderGeneration == perms.providers[caller.Provider].Generation
		if valid && hasSameSettings && a.now().Sub(cached.at) < providerCacheTTL {
			return caller, nil
		}

		pool = &a.recheckPool
	}

	check := func() (Caller, error) {
		if a.hasJustBeenRefused(from, digest) {
			return Caller{}, errRepeatedLogin
		}

		user, err := a.external.Check(ctx, provider, name, password)
		if errors.Is(err, ErrWrongLogin) {
			return Caller{}, providerRefusal{err}
		}
		if err != nil {
			return Caller{}, err
		}
		if _, ok := perms.FromProvider(user, a.now()); !ok {
			return Caller{}, ErrWrongLogin
		}

		a.cacheLogin(digest, account, from, user)
		return user, nil
	}

	// Mix in the providers' generations, so that changing any provider invalidates the result that share has cached.
	for _, configured := range perms.providers {
		principal.Generation += configured.Generation
	}

	user, err := a.share(ctx, principal, account, password, from, providerCacheTTL, func() (Caller, error) {
		return a.attempt(ctx, pool, account, from, digest, check)
	})
	if err != nil {
		return Caller{}, err
	}

	caller, ok := perms.FromProvider(user, a.now())
	if !ok {
		return Caller{}, ErrWrongLogin
	}

	return caller, nil
}

// LoginExternal applies the concurrency limit and the backoff to a login that has no password, such as one with an
// OpenID authorization code. check performs the login, and must report rejected credentials as ErrWrongLogin.
// LoginExternal returns the result of check, or a *TooManyLoginsError if the client at source must back off.
func (a *Authenticator) LoginExternal(
	ctx context.Context, source string, check func() (Caller, error),
) (Caller, error) {
	from := limits.SourceKey(source)

	// The user's name isn't known yet, so count failures under a per-address key that can't be a real account name.
	account := "\x00" + from

	return a.attempt(ctx, &a.oidcPool, account, from, [sha256.Size]byte{}, check)
}

// AdmitDeviceStart applies the concurrency limit and the backoff to the start of a device login. The caller must
// release the permit. AdmitDeviceStart returns a *TooManyLoginsError if the client at source must back off.
func (a *Authenticator) AdmitDeviceStart(ctx context.Context, source string) (*limits.Permit, error) {
	from := limits.SourceKey(source)
	if err := a.countRequest("\x00start " + from); err != nil {
		return nil, err
	}

	return acquireSlot(ctx, &a.oidcPool, from)
}

// AdmitDevicePoll returns a *TooManyLoginsError if a device code has been polled too often. LoginExternal doesn't limit
// these polls, because a login that is still pending hasn't failed.
func (a *Authenticator) AdmitDevicePoll(code string) error {
	sum := sha256.Sum256([]byte(code))
	return a.countRequest("\x00poll " + string(sum[:]))
}

// countRequest applies an account's backoff to all requests with the same key, which must not be a valid account name.
// Honest clients make these requests too, so they don't count against the other logins from the client's address.
func (a *Authenticator) countRequest(key string) error {
	a.mu.Lock()
	defer a.mu.Unlock()

	now := a.now()
	if delay := a.accounts.remaining(key, now); delay > 0 {
		return &TooManyLoginsError{RetryAfter: delay}
	}

	a.accounts.recordFailure(key, now)
	return nil
}

// Revalidate checks that the owner of a refresh token or personal token may still log in, and returns the up-to-date
// caller. An LDAP user must still exist in the directory. An OpenID provider is asked in the background instead.
//
// Revalidate returns ErrWrongLogin if the user has been removed or changed, a *SuspendedError, a *TooManyLoginsError if
// too many checks are queued, and ErrNoAnswer if the directory doesn't respond.
func (a *Authenticator) Revalidate(
	ctx context.Context, perms *Permissions, caller Caller, source string,
) (Caller, error) {
	current, ok := perms.renewEvenIfSuspended(caller, a.now())
	if !ok {
		return Caller{}, ErrWrongLogin
	}
	if err := perms.CheckSuspension(current); err != nil {
		return Caller{}, err
	}

	isLDAPUser := perms.providers[current.Provider].Passwords
	if !isLDAPUser {
		return current, nil
	}

	slot, err := acquireSlot(ctx, &a.recheckPool, limits.SourceKey(source))
	if err != nil {
		return Caller{}, err
	}
	defer slot.Release()

	user, err := a.external.Revalidate(ctx, caller)
	if err != nil {
		return Caller{}, err
	}

	current, ok = perms.FromProvider(user, a.now())
	if !ok || current.Name != caller.Name {
		return Caller{}, ErrWrongLogin
	}

	return current.withLimitsOf(caller), nil
}

// FromProvider takes a user who was authenticated by an identity provider, finds the matching account in Pier, and adds
// that account's groups to the user. If an account is bound to the user's external ID, the user keeps that account's
// name even if the provider has since renamed the user. Otherwise the name must be unused, or belong to an unbound
// account of the same provider. If a namespace's robot has the name, the user gets a derived name instead.
//
// FromProvider returns false if the name is taken, the account isn't active, or a change of the provider's settings has
// revoked the login.
func (p *Permissions) FromProvider(user Caller, now time.Time) (Caller, bool) {
	provider, known := p.providers[user.Provider]
	isTrustRule := provider.Robot != ""
	if !known || isTrustRule || user.ProviderGeneration > provider.Generation {
		return Caller{}, false
	}
	if err := CheckName(user.Name); err != nil {
		return Caller{}, false
	}

	user.Kind = KindUser
	user.Generation = 0

	if name := p.accountNameOf(user); name != user.Name {
		user.ExternalName = user.Name
		user.Name = name
	}

	// Only the logins of bound accounts outlast an edit, because the edit can't log out a user whom it doesn't know.
	record, hasRecord := p.principals[user.Name]
	oldest := provider.Generation
	if record.ExternalID != "" {
		oldest = cmp.Or(provider.LoginsSince, oldest)
	}
	if user.ProviderGeneration < oldest {
		return Caller{}, false
	}

	if !hasRecord {
		return user, true
	}

	account, active := p.Active(user.Name, now)
	boundToOtherID := account.ExternalID != "" && account.ExternalID != user.ExternalID
	if !active || account.Kind != KindUser || account.Provider != user.Provider || boundToOtherID {
		return Caller{}, false
	}

	groups := slices.Concat(user.Groups, account.Groups)
	slices.Sort(groups)
	user.Groups = slices.Compact(groups)
	user.Generation = account.Generation
	return user, true
}
