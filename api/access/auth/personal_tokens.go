package auth

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"slices"
	"time"
)

// PersonalToken is a secret that a user has created for a script or tool. It carries the user's current pull, push,
// delete, scan and report permissions, but no others.
type PersonalToken struct {
	Secret
	Name string
	// ReadOnly restricts the token to pulls.
	ReadOnly bool
	// Groups holds the groups that an OpenID provider reported at the user's last login.
	Groups []string
	// ExternalName is the user's Caller.ExternalName at the time when the token was created.
	ExternalName string
}

// permits reports whether the caller's kind of credentials can exercise a permission at all. Only personal tokens are
// restricted in this way.
func (c Caller) permits(want Right) bool {
	if c.PersonalToken == "" || want == Pull {
		return true
	}

	return !c.ReadOnly && (want == Push || want == Delete || want == Report || want == Scan)
}

// matches compares text with the secret in constant time. It doesn't check whether the secret has expired.
func (s Secret) matches(text string) bool {
	sum := sha256.Sum256([]byte(text))
	return subtle.ConstantTimeCompare(sum[:], s.Hash) == 1
}

// tokenOf returns the personal token that the caller logged in with.
func (p Principal) tokenOf(caller Caller) (PersonalToken, bool) {
	i := slices.IndexFunc(p.Tokens, func(t PersonalToken) bool { return t.ID == caller.PersonalToken })
	if i < 0 {
		return PersonalToken{}, false
	}

	return p.Tokens[i], true
}

// findToken returns the personal token whose secret is text, even if it has expired.
func (p Principal) findToken(text string) (PersonalToken, bool) {
	i := slices.IndexFunc(p.Tokens, func(t PersonalToken) bool { return t.matches(text) })
	if i < 0 {
		return PersonalToken{}, false
	}

	return p.Tokens[i], true
}

// LoginWithToken authenticates a user by a personal token, under any name that works with the user's password. known is
// false if the user isn't active, or if text isn't one of the user's tokens. An LDAP user must also still exist in the
// directory.
//
// LoginWithToken returns an *ExpiredError if the token has expired, and otherwise the same errors as Revalidate.
func (a *Authenticator) LoginWithToken(
	ctx context.Context, perms *Permissions, name, text, source string,
) (caller Caller, known bool, err error) {
	owner := name
	token, found := perms.principals[owner].findToken(text)
	_, isRobotSecret := a.secretOf(perms.principals[perms.ResolveLogin(name)], text)
	if !found && !isRobotSecret && IsSecret(text) {
		owner = perms.OwnerOf(text)
		token, found = perms.principals[owner].findToken(text)
	}

	caller, active := perms.Active(owner, a.now())
	if !found || !active {
		return Caller{}, false, nil
	}

	caller.ExternalName = token.ExternalName
	caller, mayHaveName := perms.UnderName(caller, name)
	if !mayHaveName {
		return Caller{}, false, nil
	}

	if err := token.expiry().check(a.now()); err != nil {
		return Caller{}, true, err
	}

	caller.PersonalToken = token.ID
	caller.ReadOnly = token.ReadOnly
	caller.Until = token.Expires
	caller.Groups = token.Groups

	caller, err = a.Revalidate(ctx, perms, caller, source)
	return caller, true, err
}

// ProviderGroups returns the caller's groups that only an OpenID provider knows about. These groups must be stored with
// the caller's personal tokens. Groups from Pier and from LDAP are instead looked up whenever a token is used.
func (p *Permissions) ProviderGroups(caller Caller) []string {
	if !p.IsOpenIDUser(caller) {
		return nil
	}

	local := p.principals[caller.Name].Groups
	external := slices.DeleteFunc(p.SortByGrants(caller.Groups), func(group string) bool {
		return slices.Contains(local, group)
	})

	return boundGroups(external)
}

const (
	// maxPersonalTokenTTL is the longest lifetime of a personal token.
	maxPersonalTokenTTL = 365 * 24 * time.Hour
	// maxOpenIDPersonalTokenTTL is a shorter maximum for OpenID users, because some providers renew a login without
	// asking the directory behind them.
	maxOpenIDPersonalTokenTTL = 30 * 24 * time.Hour
)

// LongestToken returns the longest lifetime that the caller may choose for a personal token. renews says whether the
// cluster renews OpenID logins yet. If it does, but can't renew the caller's, a token lasts as long as a session.
func (p *Permissions) LongestToken(caller Caller, renews bool) time.Duration {
	switch {
	case !p.IsOpenIDUser(caller):
		return maxPersonalTokenTTL
	case renews && !p.principals[caller.Name].Renewed:
		return OpenIDSessionTTL
	default:
		return maxOpenIDPersonalTokenTTL
	}
}

// OwnerOf returns the name of the account that a robot secret or personal token belongs to, or "" if there is no such
// account, or if several accounts share an imported secret. It doesn't check whether the secret has expired.
func (p *Permissions) OwnerOf(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	matchesSecret := func(s Secret) bool { return subtle.ConstantTimeCompare(sum[:], s.Hash) == 1 }
	matchesToken := func(t PersonalToken) bool { return matchesSecret(t.Secret) }

	var owners []string
	for name, owner := range p.principals {
		if slices.ContainsFunc(owner.Secrets, matchesSecret) || slices.ContainsFunc(owner.Tokens, matchesToken) {
			owners = append(owners, name)
		}
	}

	if len(owners) != 1 {
		return ""
	}
	return owners[0]
}
