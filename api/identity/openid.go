package identity

import (
	"cmp"
	"slices"
	"strings"

	"pier/api/auth"
)

const (
	defaultNameClaim = "preferred_username"
	emailClaim       = "email"
)

// Issuer returns the issuer of an OpenID provider's tokens.
func (p Provider) Issuer() Issuer {
	return Issuer{URL: p.OIDC.Issuer, CA: p.OIDC.CA, Insecure: p.OIDC.Insecure}
}

// Scopes returns the scopes that a login requests.
func (p Provider) Scopes() []string {
	out := []string{"openid"}
	asked := p.OIDC.Scopes
	if len(asked) == 0 {
		asked = []string{"profile"}
	}
	if p.OIDC.NameClaim == emailClaim {
		asked = append(slices.Clone(asked), emailClaim)
	}
	for _, s := range asked {
		if !slices.Contains(out, s) {
			out = append(out, s)
		}
	}
	return out
}

// Person returns the caller for a verified token of the provider. It returns a *RejectedError if the token is for
// another client, or has no ID or no usable name of its user.
func (p Provider) Person(c Claims) (auth.Caller, error) {
	party, several := c.values["azp"], len(c.texts("aud")) > 1
	if !c.isFor(p.OIDC.ClientID) || party != nil && party != p.OIDC.ClientID || party == nil && several {
		return auth.Caller{}, rejected("it was issued for another program")
	}
	claim := cmp.Or(p.OIDC.NameClaim, defaultNameClaim)
	name := c.Text(claim)
	if name == "" {
		return auth.Caller{}, rejected("it has no claim %s for the user's name; does the provider's scope include it?", claim)
	}
	// Check the name before the conversion to lower case, which turns some letters of other alphabets into ASCII.
	if err := auth.CheckName(name); err != nil {
		return auth.Caller{}, rejected("its claim %s is not a valid user name: %v", claim, err)
	}
	if claim == emailClaim && !c.isTrue("email_verified") {
		return auth.Caller{}, rejected("the provider has not verified the e-mail address")
	}
	if c.Text("sub") == "" {
		return auth.Caller{}, rejected("it has no claim sub with the user's ID")
	}
	return auth.Caller{
		Kind: auth.KindUser, Name: strings.ToLower(name), Groups: p.groups(c),
		Provider: p.Name, ProviderGeneration: p.Generation, ExternalID: externalID(c.Issuer + " " + c.Text("sub")),
	}, nil
}
