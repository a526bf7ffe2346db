package client

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"net/url"
	"strings"
	"time"
)

// LoginStart holds the parameters that a program needs to start a browser login at an OpenID Connect provider.
type LoginStart struct {
	// Provider is the provider's name in Pier.
	Provider string `json:"provider"`
	// Issuer is the provider's issuer URL.
	Issuer string `json:"issuer"`
	// Authorization is the URL of the provider's authorization endpoint, to which the browser is sent.
	Authorization string `json:"authorization_endpoint"`
	// ClientID is Pier's OAuth client ID at the provider.
	ClientID string `json:"client_id"`
	// Scopes lists the OAuth scopes to request.
	Scopes []string `json:"scopes"`
}

// LoginCode is the code that the browser returned, with the values that the program chose for this login.
type LoginCode struct{ Provider, Code, Redirect, Verifier, Nonce string }

// LoginRequest selects the OpenID Connect provider to log in with.
type LoginRequest struct {
	// Provider is the provider's name. It can be omitted if there is only one OpenID Connect provider.
	Provider string `json:"provider,omitempty"`
}

// StartLogin returns the parameters for a browser login at an OpenID Connect provider.
var StartLogin = Call[LoginRequest, LoginStart]{Path: "/login", Right: Public, Read: true}

// FinishLogin exchanges the authorization code for a refresh token.
func (c *Client) FinishLogin(ctx context.Context, l LoginCode) (Login, error) {
	answer, err := c.token(ctx, url.Values{
		"grant_type": {"authorization_code"}, "provider": {l.Provider}, "code": {l.Code}, "redirect_uri": {l.Redirect},
		"code_verifier": {l.Verifier}, "nonce": {l.Nonce}, "access_type": {"offline"},
	}, controlScope)
	if err == nil && answer.RefreshToken == "" {
		err = errors.New("the server returned no refresh token")
	}
	return Login{Token: answer.RefreshToken}, err
}

// User returns the login's user and the time when the login ends, as the token says. For a robot's secret, the time is
// zero.
func (l Login) User() (user string, ends time.Time) {
	if l.Robot != "" {
		return l.Robot, time.Time{}
	}
	var claims struct {
		Subject string `json:"sub"`
		Expires int64  `json:"exp"`
	}
	parts := strings.Split(l.Token, ".")
	if len(parts) != 3 {
		return "", time.Time{}
	}
	data, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil || json.Unmarshal(data, &claims) != nil {
		return "", time.Time{}
	}
	return claims.Subject, time.Unix(claims.Expires, 0)
}
