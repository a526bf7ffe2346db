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

// LoginStart holds the parameters that a program needs to start a browser login through an OpenID Connect provider.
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

// LoginCode holds the outcome of a browser login, along with the values that the program chose when it started the
// login.
type LoginCode struct {
	// Provider is the name of the OpenID Connect provider in Pier.
	Provider string
	// Code is the authorization code that the browser returned.
	Code string
	// Redirect is the redirect URI that was sent in the authorization request.
	Redirect string
	// Verifier is the PKCE code verifier (RFC 7636).
	Verifier string
	// Nonce is the nonce that was sent in the authorization request.
	Nonce string
}

// LoginRequest selects the OpenID Connect provider to log in with.
type LoginRequest struct {
	// Provider is the provider's name. It can be omitted if there is only one OpenID Connect provider.
	Provider string `json:"provider,omitempty"`
}

// StartLogin returns the parameters for a browser login through an OpenID Connect provider.
var StartLogin = Call[LoginRequest, LoginStart]{Path: "/login", Right: Public, Read: true}

// FinishLogin completes a browser login by exchanging its authorization code for a refresh token. It returns an *Error
// if the node rejects the code, and also fails if the node issues no refresh token.
func (c *Client) FinishLogin(ctx context.Context, code LoginCode) (Login, error) {
	form := url.Values{
		"grant_type":    {"authorization_code"},
		"provider":      {code.Provider},
		"code":          {code.Code},
		"redirect_uri":  {code.Redirect},
		"code_verifier": {code.Verifier},
		"nonce":         {code.Nonce},
		"access_type":   {"offline"},
	}

	response, err := c.requestToken(ctx, form, controlScope)
	if err != nil {
		return Login{}, err
	}
	if response.RefreshToken == "" {
		return Login{}, errors.New("the server returned no refresh token")
	}

	return Login{Token: response.RefreshToken}, nil
}

// User reads the user name and the expiry time from the token, without verifying its signature. If the token is a
// robot's secret, User returns the robot's name and the zero time. For a malformed token, it returns zero values.
func (l Login) User() (user string, expires time.Time) {
	if l.Robot != "" {
		return l.Robot, time.Time{}
	}

	// A JWT consists of a header, a payload and a signature.
	parts := strings.Split(l.Token, ".")
	if len(parts) != 3 {
		return "", time.Time{}
	}

	payload, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil {
		return "", time.Time{}
	}

	var claims struct {
		Subject string `json:"sub"`
		Expires int64  `json:"exp"`
	}
	if err := json.Unmarshal(payload, &claims); err != nil {
		return "", time.Time{}
	}

	return claims.Subject, time.Unix(claims.Expires, 0)
}
