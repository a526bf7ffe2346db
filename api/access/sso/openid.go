package sso

import (
	"cmp"
	"slices"

	"github.com/coreos/go-oidc/v3/oidc"

	"pier/api/access/auth"
)

const (
	defaultNameClaim   = "preferred_username"
	emailClaim         = "email"
	emailVerifiedClaim = "email_verified"
)

// Issuer returns the issuer that signs the provider's ID tokens. p must be an OpenID provider.
func (p Provider) Issuer() Issuer {
	return Issuer{URL: p.OIDC.Issuer, CA: p.OIDC.CA, Insecure: p.OIDC.Insecure}
}

// scopes returns the OAuth scopes to request for a login: "openid", the configured scopes, and those that provide the
// user's name, the groups and a refresh token. announced lists the scopes that the issuer supports. p must be an OpenID
// provider.
func (p Provider) scopes(announced []string) []string {
	requested := slices.Clone(p.OIDC.Scopes)

	// Some issuers announce scopes that they refuse to this client, so administrators can give the complete list.
	if isComplete := slices.Contains(requested, "openid"); !isComplete {
		if len(requested) == 0 || p.OIDC.NameClaim != emailClaim {
			requested = append(requested, "profile")
		}
		if p.needsGroups() && slices.Contains(announced, "groups") {
			requested = append(requested, "groups")
		}
		// An issuer whose list lacks this scope may refuse the whole login for it.
		if len(announced) == 0 || slices.Contains(announced, oidc.ScopeOfflineAccess) {
			requested = append(requested, oidc.ScopeOfflineAccess)
		}
	}
	if p.OIDC.NameClaim == emailClaim {
		requested = append(requested, emailClaim)
	}

	scopes := []string{"openid"}
	for _, scope := range requested {
		if !slices.Contains(scopes, scope) {
			scopes = append(scopes, scope)
		}
	}

	return scopes
}

func (p Provider) nameClaim() string { return cmp.Or(p.OIDC.NameClaim, defaultNameClaim) }

// Person converts the verified claims of an ID token from this provider into a user. It returns a *RejectedError if the
// token was issued to another OAuth client, or if it lacks a subject or a user name. It returns an *ExcludedError if
// the user is in none of the required groups.
func (p Provider) Person(claims Claims) (auth.Caller, error) {
	if !claims.issuedTo(p.OIDC.ClientID) {
		return auth.Caller{}, rejected("the token was issued for another application")
	}

	claim := p.nameClaim()
	name := claims.Text(claim)
	if name == "" {
		return auth.Caller{}, rejected(
			"the token has no claim %s to use as the user name; check the provider's scopes", claim)
	}

	if claim == emailClaim && !claims.isTrue(emailVerifiedClaim) {
		return auth.Caller{}, rejected("the provider has not verified the e-mail address")
	}

	if claims.Text("sub") == "" {
		return auth.Caller{}, rejected("the token has no claim sub with the user's ID")
	}

	id := claims.ExternalID()
	user := auth.Caller{
		Kind:               auth.KindUser,
		Name:               accountName(name, id),
		Groups:             p.groups(claims),
		Provider:           p.Name,
		ProviderGeneration: p.Generation,
		ExternalID:         id,
	}

	if !p.admits(claims.texts(p.groupsClaim())...) {
		return auth.Caller{}, &ExcludedError{User: user}
	}
	return user, nil
}

// ExternalID returns the auth.Caller.ExternalID of the user whom the claims are about.
func (c Claims) ExternalID() string { return externalID(c.Issuer + " " + c.Text("sub")) }

// issuedTo reports whether the token was issued to the given OAuth client. The client must be among the audiences, and
// must be the authorized party (azp). Only a token with a single audience may omit azp.
func (c Claims) issuedTo(clientID string) bool {
	if !c.isFor(clientID) {
		return false
	}

	if party := c.values["azp"]; party != nil {
		return party == clientID
	}

	return len(c.texts("aud")) == 1
}
