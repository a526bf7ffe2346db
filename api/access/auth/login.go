package auth

import (
	"context"
	"errors"
	"slices"
	"strings"

	"pier/internal/limits"
)

// Login checks a name and a password or robot secret, and returns the authenticated caller. source is the client's
// address without a port.
//
// Login returns ErrWrongLogin if the name is unknown or the password is wrong, a *TooManyLoginsError if the client must
// back off, and ErrNoAnswer if the user's identity provider doesn't respond.
func (a *Authenticator) Login(ctx context.Context, perms *Permissions, name, password, source string) (Caller, error) {
	// An imported secret looks like a password, but must not be sent to a directory.
	account := perms.ResolveLogin(name)
	matches := func(secret Secret) bool { return secret.matches(password) }
	if account != name || slices.ContainsFunc(perms.principals[name].Secrets, matches) {
		return a.loginLocal(ctx, perms, account, password, source)
	}

	provider, externalName, isExternal := perms.providerFor(name)

	// Never send a revoked personal token to a directory, which would count it as a wrong password and lock the account.
	if isExternal && !IsSecret(password) {
		return a.loginAtProvider(ctx, perms, provider, externalName, password, source)
	}

	return a.loginLocal(ctx, perms, name, password, source)
}

// HasAccount reports whether an account with the given name exists, either in Pier or in an LDAP directory. It calls
// find to search the directories. HasAccount returns a *TooManyLoginsError if too many searches are queued, and
// ErrNoAnswer if a directory doesn't respond.
func (a *Authenticator) HasAccount(
	ctx context.Context, perms *Permissions, name, source string, find func(context.Context, string) (Caller, error),
) (bool, error) {
	if _, ok := perms.principals[perms.ResolveLogin(name)]; ok {
		return true, nil
	}

	_, externalName, isExternal := perms.providerFor(name)
	if !isExternal {
		return false, nil
	}
	if _, ok := perms.principals[externalName]; ok {
		return true, nil
	}

	slot, err := acquireSlot(ctx, &a.ldapPool, limits.SourceKey(source))
	if err != nil {
		return false, err
	}
	defer slot.Release()

	_, err = find(ctx, externalName)
	if errors.Is(err, ErrWrongLogin) {
		return false, nil
	}
	if err != nil {
		return false, err
	}

	return true, nil
}

// providerFor reports whether the password for a name is checked by an identity provider. If so, it returns that
// provider and the name to send to it. An empty provider stands for whichever provider knows the name.
func (p *Permissions) providerFor(name string) (provider, externalName string, ok bool) {
	if !p.passwords || CheckName(name) != nil {
		return "", "", false
	}

	if local, exists := p.findForLogin(name); exists && local.Provider == "" {
		return "", "", false
	}

	// Directories treat Alice and alice as the same user, so disabling one spelling must disable them all.
	externalName = strings.ToLower(name)
	principal, exists := p.findForLogin(externalName)
	if exists && (principal.Disabled || !p.providers[principal.Provider].Passwords) {
		return "", "", false
	}

	return principal.Provider, externalName, true
}

// UnderName prepares Revalidate for the owner of a token who has logged in with the given name, and returns false if
// that can't be the owner's name. Only a directory knows all the names of its users, such as name@domain, so Revalidate
// will look that name up, and refuse it unless it leads to the owner's entry.
func (p *Permissions) UnderName(owner Caller, name string) (Caller, bool) {
	if name == owner.Name {
		return owner, true
	}

	if !p.providers[owner.Provider].Passwords {
		return owner, owner.Provider != "" && strings.ToLower(name) == owner.Name
	}

	_, externalName, isExternal := p.providerFor(name)
	if externalName != owner.Name {
		owner.ExternalName = externalName
	}
	return owner, isExternal
}
