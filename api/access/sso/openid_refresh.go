package sso

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"
)

// refreshTimeout is longer than issuerTimeout, because no user waits, and because a response that arrives too late
// takes a rotated refresh token with it.
const refreshTimeout = 20 * time.Second

// Refresh uses a refresh token to ask an OpenID provider about a user again. It returns the provider's tokens, and the
// verified claims. If the provider has replaced the refresh token, Tokens.Refresh holds the new one even with an error.
//
// The error is a *RefusedError for any OAuth error, whatever its status: Dex 2.45 reports a deleted user with status
// 500. All other errors mean that the provider's word is unknown.
func (s *Issuers) Refresh(ctx context.Context, p Provider, refreshToken string) (Tokens, Claims, error) {
	cfg, err := s.OAuth(ctx, p)
	if err != nil {
		return Tokens{}, Claims{}, err
	}

	cache := s.cacheFor(p.Issuer())
	patient := *cache.client
	patient.Timeout = refreshTimeout

	response, err := cache.exchange(*cfg, func(cfg *oauth2.Config) (*oauth2.Token, error) {
		return cfg.TokenSource(oidc.ClientContext(ctx, &patient), &oauth2.Token{RefreshToken: refreshToken}).Token()
	})
	if err != nil {
		return Tokens{}, Claims{}, p.classifyRefreshError(err, refreshToken)
	}

	tokens := tokensOf(response)
	if tokens.ID == "" {
		claims, err := cache.claimsFromUserInfo(ctx, p, tokens)
		return tokens, claims, err
	}

	claims, err := s.Verify(ctx, p.Issuer(), tokens.ID)
	return tokens, claims, err
}

// classifyRefreshError tells an OAuth error from the error page of a proxy in front of the issuer.
func (p Provider) classifyRefreshError(err error, refreshToken string) error {
	refused, responded := errors.AsType[*oauth2.RetrieveError](err)
	if !responded {
		return p.Issuer().unreachable(err)
	}

	// Some gateways put a phrase such as "Bad Gateway" into a JSON field of the same name.
	if isOAuthError := refused.ErrorCode != "" && !strings.Contains(refused.ErrorCode, " "); isOAuthError {
		return p.refusal(refused, refreshToken)
	}
	return p.Issuer().unreachable(errors.New("the issuer responded with " + refused.Response.Status))
}

// claimsFromUserInfo stands in for the ID token, which a response to a refresh may omit (OpenID Connect Core 1.0,
// section 12.2).
func (c *issuerCache) claimsFromUserInfo(ctx context.Context, p Provider, tokens Tokens) (Claims, error) {
	endpoint := c.document().UserInfo
	if endpoint == "" {
		return Claims{}, rejected("the issuer renews without an ID token, and has no UserInfo endpoint")
	}

	claims, err := c.userInfo(ctx, endpoint, tokens.Access)
	if err != nil {
		return Claims{}, err
	}

	// The groups may have been only in the ID token, so their absence proves nothing.
	if p.needsGroups() && !p.ListsGroups(claims) {
		return Claims{}, rejected("the issuer renews without an ID token, and its UserInfo lists no groups")
	}

	// Pier has received the access token from this issuer, and for its own client.
	claims.Issuer = c.issuer.URL
	claims.Expires = tokens.AccessExpires
	claims.values["aud"] = p.OIDC.ClientID
	return claims, nil
}
