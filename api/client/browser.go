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

// LoginStart has what a program needs to send a browser to an OpenID provider.
type LoginStart struct {
	Provider      string   `json:"provider"`
	Issuer        string   `json:"issuer"`
	Authorization string   `json:"authorization_endpoint"`
	ClientID      string   `json:"client_id"`
	Scopes        []string `json:"scopes"`
}

// LoginCode is the code that the browser returned, with the values that the program chose for this login.
type LoginCode struct{ Provider, Code, Redirect, Verifier, Nonce string }

// LoginRequest names a provider. Provider may be empty if there is only one.
type LoginRequest struct {
	Provider string `json:"provider,omitempty"`
}

// StartLogin returns how to begin a login at an OpenID provider.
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
