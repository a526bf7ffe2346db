package access

import (
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"pier/api/apierr"
	"pier/api/auth"
	"pier/api/client"
	"pier/api/identity"
	"pier/api/request"
	"pier/internal/model"
)

// byUserToken returns the user of an ID token that another program obtained. If provider is empty, any provider may
// accept the token. If known is false, no provider accepts ID tokens of this issuer.
func (a *authenticator) byUserToken(
	ctx context.Context, s *Snapshot, provider, token string,
) (c auth.Caller, known bool, err error) {
	issuer, _ := identity.IssuerOf(token)
	for _, p := range s.Providers {
		if p.OIDC == nil || !p.OIDC.IDTokens || p.OIDC.Issuer != issuer || provider != "" && p.Name != provider {
			continue
		}
		known = true
		var claims identity.Claims
		if claims, err = a.issuers.Verify(ctx, p.Issuer(), token); err != nil {
			continue
		}
		if c, err = a.userFromClaims(ctx, s, p, claims); err == nil {
			return c, true, nil
		}
	}
	return auth.Caller{}, known, err
}

// userFromClaims returns the user that a provider authenticated, unless another user has the name.
func (a *authenticator) userFromClaims(
	ctx context.Context, s *Snapshot, p identity.Provider, claims identity.Claims,
) (auth.Caller, error) {
	c, err := p.Person(claims)
	if err != nil {
		return auth.Caller{}, err
	}
	c.Until = a.Now().Add(oidcLoginTTL)
	today, ok := s.Permissions.FromProvider(c, a.Now())
	if !ok {
		return auth.Caller{}, nameTaken(s, c)
	}
	if today, err = a.bindings.bindUser(ctx, s, today); errors.Is(err, auth.ErrWrongLogin) {
		return auth.Caller{}, nameTaken(s, c)
	}
	if err == nil {
		c.Name = today.Name
		a.bindings.updateTokens(ctx, s, c)
	}
	return today, err
}

// nameTaken refuses a user that its provider has authenticated.
func nameTaken(s *Snapshot, c auth.Caller) error {
	if p, _ := s.Permissions.Find(c.Name); p.Provider == c.Provider && p.ExternalID != c.ExternalID && !p.Disabled {
		return unauthorized("the name %s belongs to another account at %s; if you are the same person, "+
			"an administrator can run `pier user unbind %s`", c.Name, c.Provider, c.Name)
	}
	return unauthorized("the name %s belongs to another user here, or the user is disabled; "+
		"an administrator can link it with `pier user add %s --provider %s`", c.Name, c.Name, c.Provider)
}

// byCode finishes a browser's login at a provider. This node exchanges the code, so that clients don't need the
// provider's client secret.
func (a *authenticator) byCode(
	ctx context.Context, x *request.Info, s *Snapshot, form url.Values,
) (auth.Caller, error) {
	p, err := s.openIDProvider(form.Get("provider"))
	if err != nil {
		return auth.Caller{}, err
	}
	code := identity.Code{
		Code: form.Get("code"), Redirect: form.Get("redirect_uri"), Verifier: form.Get("code_verifier"),
	}
	nonce := form.Get("nonce")
	if code.Code == "" || code.Redirect == "" || code.Verifier == "" || nonce == "" {
		return auth.Caller{}, apierr.New(400, apierr.Unsupported,
			"a login by code needs code, redirect_uri, code_verifier and nonce")
	}
	c, err := a.logins.LoginExternal(ctx, x.Address, func() (auth.Caller, error) {
		c, err := a.redeem(ctx, s, p, code, nonce)
		if isRejection(err) { // counts as a wrong password
			err = fmt.Errorf("%w: %w", auth.ErrWrongLogin, err)
		}
		return c, err
	})
	return c, a.idTokenError(err)
}

func (a *authenticator) redeem(
	ctx context.Context, s *Snapshot, p identity.Provider, code identity.Code, nonce string,
) (auth.Caller, error) {
	token, err := a.issuers.Redeem(ctx, p.Issuer(), p.OIDC.ClientID, p.OIDC.ClientSecret, code)
	if err != nil {
		return auth.Caller{}, err
	}
	claims, err := a.issuers.Verify(ctx, p.Issuer(), token)
	if err != nil {
		return auth.Caller{}, err
	}
	if subtle.ConstantTimeCompare([]byte(claims.Text("nonce")), []byte(nonce)) != 1 {
		return auth.Caller{}, &identity.RejectedError{Reason: "it belongs to another login"}
	}
	return a.userFromClaims(ctx, s, p, claims)
}

// openIDProvider returns the provider with the name, or the only one if the name is empty.
func (s *Snapshot) openIDProvider(name string) (identity.Provider, error) {
	var found []identity.Provider
	var names []string
	for _, p := range s.Providers {
		if p.OIDC != nil && (name == "" || p.Name == name) {
			found, names = append(found, p), append(names, p.Name)
		}
	}
	switch {
	case len(found) == 0 && name == "":
		return identity.Provider{}, apierr.New(404, apierr.NameUnknown,
			"this registry has no OpenID provider; `pier provider add oidc` adds one")
	case len(found) == 0:
		return identity.Provider{}, apierr.New(404, apierr.NameUnknown, "no OpenID provider %.80q", name)
	case len(found) > 1:
		return identity.Provider{}, apierr.New(409, apierr.Conflict,
			"there are several OpenID providers; choose one of: %s", strings.Join(names, " "))
	}
	return found[0], nil
}

// StartLogin returns how to begin a login in a browser. It returns an *apierr.Error unless the request selects exactly
// one OpenID provider, and model.ErrUnavailable if that provider can't be reached.
func (c *Control) StartLogin(ctx context.Context, in client.LoginRequest) (out client.LoginStart, err error) {
	s, err := c.Snapshot()
	if err != nil {
		return out, err
	}
	p, err := s.openIDProvider(in.Provider)
	if err != nil {
		return out, err
	}
	endpoint, err := c.issuers.Endpoint(ctx, p.Issuer())
	var down *identity.UnreachableError
	if errors.As(err, &down) {
		c.logger.Warn("can't reach a provider", "provider", p.Name, "err", err)
		reason := "the provider " + p.Name + " can't be reached now; tokens and other users still work"
		return out, &model.UnavailableError{Reason: reason, Err: err}
	}
	return client.LoginStart{
		Provider: p.Name, Issuer: p.OIDC.Issuer, ClientID: p.OIDC.ClientID, Scopes: p.Scopes(),
		Authorization: endpoint.AuthURL,
	}, err
}
