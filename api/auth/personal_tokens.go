package auth

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"slices"
	"time"
)

// PersonalToken is a secret that a user made for a program. It has the user's current rights to pull, push and delete,
// and no others.
type PersonalToken struct {
	Secret
	Name     string
	ReadOnly bool     // it only pulls
	Groups   []string // that an OpenID provider named at the user's last login
	// ExternalName is that of the caller that made the token.
	ExternalName string
}

// permits reports whether the caller's credentials can carry a right.
func (c Caller) permits(want Right) bool {
	return c.PersonalToken == "" || want == Pull || !c.ReadOnly && (want == Push || want == Delete)
}

// matches reports whether text is the secret. It ignores the expiry.
func (s Secret) matches(text string) bool {
	sum := sha256.Sum256([]byte(text))
	return subtle.ConstantTimeCompare(sum[:], s.Hash) == 1
}

// tokenOf returns the personal token that the caller logged in with.
func (p Principal) tokenOf(c Caller) (PersonalToken, bool) {
	i := slices.IndexFunc(p.Tokens, func(t PersonalToken) bool { return t.ID == c.PersonalToken })
	if i < 0 {
		return PersonalToken{}, false
	}
	return p.Tokens[i], true
}

// LoginWithToken returns the caller for a user's personal token. If known is false, text is no token of this user. An
// LDAP directory must still know the user. The error is an *ExpiredError, or one of Revalidate.
func (l *Authenticator) LoginWithToken(
	ctx context.Context, d *Permissions, name, text, source string,
) (c Caller, known bool, err error) {
	tokens := d.principals[name].Tokens
	i := slices.IndexFunc(tokens, func(t PersonalToken) bool { return t.matches(text) })
	c, active := d.Active(name, l.now())
	if i < 0 || !active {
		return Caller{}, false, nil
	}
	t := tokens[i]
	if err := t.expiry().check(l.now()); err != nil {
		return Caller{}, true, err
	}
	c.PersonalToken, c.ReadOnly, c.Until, c.Groups = t.ID, t.ReadOnly, t.Expires, t.Groups
	c.ExternalName = t.ExternalName
	c, err = l.Revalidate(ctx, d, c, source)
	return c, true, err
}

// ProviderGroups returns the groups of a caller that only its OpenID provider knows, for its personal tokens. The
// cluster and LDAP directories are asked for their groups at each use of a token.
func (d *Permissions) ProviderGroups(c Caller) []string {
	if c.Provider == "" || d.providers[c.Provider].Passwords {
		return nil
	}
	own := d.principals[c.Name].Groups
	return boundGroups(slices.DeleteFunc(d.SortByGrants(c.Groups), func(g string) bool { return slices.Contains(own, g) }))
}

// maxPersonalTokenTTL is the longest lifetime of a personal token. An OpenID provider can't be asked whether a user
// still exists, so the tokens of its users last only maxOpenIDPersonalTokenTTL.
const maxPersonalTokenTTL, maxOpenIDPersonalTokenTTL = 365 * 24 * time.Hour, 30 * 24 * time.Hour

// LongestToken returns the longest lifetime of the caller's personal tokens.
func (d *Permissions) LongestToken(c Caller) time.Duration {
	if c.Provider != "" && !d.providers[c.Provider].Passwords {
		return maxOpenIDPersonalTokenTTL
	}
	return maxPersonalTokenTTL
}

// OwnerOf returns the name of the robot or user that has a secret, or "". It ignores the expiry.
func (d *Permissions) OwnerOf(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	same := func(s Secret) bool { return subtle.ConstantTimeCompare(sum[:], s.Hash) == 1 }
	for name, p := range d.principals {
		if slices.ContainsFunc(p.Secrets, same) ||
			slices.ContainsFunc(p.Tokens, func(t PersonalToken) bool { return same(t.Secret) }) {
			return name
		}
	}
	return ""
}
