package sso

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
)

// ErrUserInfoRefused means that a provider doesn't accept its own access token at its UserInfo endpoint. Providers do
// that if they are configured to issue access tokens for another resource.
var ErrUserInfoRefused = errors.New("the provider's UserInfo endpoint refuses the access token")

// AddUserInfo returns the claims of a verified ID token, completed from the provider's UserInfo endpoint (OpenID
// Connect Core 1.0, section 5.3). It contacts the provider only if the token lacks the user's name, or groups that Pier
// would use. Claims of the ID token take precedence.
//
// AddUserInfo returns a *RejectedError if the response is about another user, ErrUserInfoRefused, or an
// *UnreachableError. With an error, it returns the claims unchanged.
func (s *Issuers) AddUserInfo(ctx context.Context, p Provider, claims Claims, accessToken string) (Claims, error) {
	missing := p.missingClaims(claims)
	cache := s.cacheFor(p.Issuer())
	endpoint := cache.document().UserInfo
	if len(missing) == 0 || endpoint == "" {
		return claims, nil
	}

	info, err := cache.userInfo(ctx, endpoint, accessToken)
	if err != nil {
		return claims, err
	}
	if info.Text("sub") != claims.Text("sub") {
		return claims, rejected("the provider's UserInfo response is about another user")
	}

	claims.values = maps.Clone(claims.values)
	for _, name := range missing {
		claims.values[name] = info.values[name]
	}

	return claims, nil
}

// missingClaims returns the names of the claims that have to come from the UserInfo endpoint.
func (p Provider) missingClaims(claims Claims) []string {
	var missing []string

	lacksName := claims.Text(p.nameClaim()) == ""
	switch {
	case p.nameClaim() == emailClaim && (lacksName || claims.values[emailVerifiedClaim] == nil):
		// Both claims must have the same source, or the verification of one address would vouch for another.
		missing = append(missing, emailClaim, emailVerifiedClaim)
	case lacksName:
		missing = append(missing, p.nameClaim())
	}

	if p.needsGroups() && !p.ListsGroups(claims) {
		missing = append(missing, p.groupsClaim())
	}

	return missing
}

// document returns the cached discovery document.
func (c *issuerCache) document() discoveryDocument {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.doc
}

// userInfo returns what the UserInfo endpoint says about the owner of an access token.
func (c *issuerCache) userInfo(ctx context.Context, endpoint, accessToken string) (Claims, error) {
	body, err := c.fetchUserInfo(ctx, endpoint, accessToken)
	if err != nil {
		return Claims{}, err
	}
	return c.parseUserInfo(ctx, body)
}

func (c *issuerCache) fetchUserInfo(ctx context.Context, endpoint, accessToken string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, endpoint, nil)
	if err != nil {
		return nil, c.issuer.unreachable(err)
	}
	req.Header.Set("Authorization", "Bearer "+accessToken)

	resp, err := c.client.Do(req)
	if err != nil {
		return nil, c.issuer.unreachable(err)
	}
	defer func() { _ = resp.Body.Close() }()

	if resp.StatusCode == http.StatusUnauthorized || resp.StatusCode == http.StatusForbidden {
		return nil, ErrUserInfoRefused
	}
	if resp.StatusCode != http.StatusOK {
		return nil, c.issuer.unreachable(errors.New("the UserInfo endpoint responded with " + resp.Status))
	}

	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, c.issuer.unreachable(err)
	}

	return bytes.TrimSpace(body), nil
}

// parseUserInfo parses a UserInfo response, which is either a JSON object or a JWT that the issuer has signed.
func (c *issuerCache) parseUserInfo(ctx context.Context, body []byte) (Claims, error) {
	if compact.Match(body) {
		payload, err := c.verify(ctx, string(body))
		if err != nil {
			return Claims{}, err
		}
		body = payload
	}

	info, err := parseClaims(body)
	if err != nil {
		return Claims{}, c.issuer.unreachable(fmt.Errorf("parse the UserInfo response: %w", err))
	}

	return info, nil
}
