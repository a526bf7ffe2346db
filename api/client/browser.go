package client

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"net/url"
	"slices"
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
	// Device is set if the request has asked for the device flow.
	Device *DeviceLogin `json:"device,omitempty"`
}

// DeviceLogin is a login that the user completes in a browser on any machine (RFC 8628).
type DeviceLogin struct {
	// Code is the secret with which the program polls the token service.
	Code string `json:"device_code"`
	// UserCode is the code that the user enters or confirms at the provider.
	UserCode string `json:"user_code"`
	// URL is the provider's page for that code.
	URL string `json:"verification_uri"`
	// Interval is the least number of seconds between two polls, or 0 if the provider names none.
	Interval int64 `json:"interval"`
}

// These are the grant type of the device flow, and the messages with which the token service tells a client to go on
// polling.
const (
	DeviceGrant    = "urn:ietf:params:oauth:grant-type:device_code"
	DevicePending  = "authorization_pending"
	DeviceSlowDown = "slow_down"
)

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
	// Device also starts a device flow at the provider.
	Device bool `json:"device,omitempty,string"`
}

// StartLogin returns the parameters for a browser login through an OpenID Connect provider.
var StartLogin = Call[LoginRequest, LoginStart]{Path: "/login", Stability: Internal, Right: Public, Read: true}

// FinishLogin completes a browser login by exchanging its authorization code for a refresh token. It returns an *Error
// if the node rejects the code, and also fails if the node issues no refresh token.
func (c *Client) FinishLogin(ctx context.Context, code LoginCode) (Login, error) {
	return c.redeem(ctx, url.Values{
		"grant_type":    {"authorization_code"},
		"provider":      {code.Provider},
		"code":          {code.Code},
		"redirect_uri":  {code.Redirect},
		"code_verifier": {code.Verifier},
		"nonce":         {code.Nonce},
	})
}

// PollLogin asks once whether the user has completed a device login. Until then, it returns an *Error whose message is
// DevicePending or DeviceSlowDown. Otherwise it is like FinishLogin.
func (c *Client) PollLogin(ctx context.Context, provider, deviceCode string) (Login, error) {
	return c.redeem(ctx, url.Values{"grant_type": {DeviceGrant}, "provider": {provider}, "device_code": {deviceCode}})
}

func (c *Client) redeem(ctx context.Context, form url.Values) (Login, error) {
	form.Set("access_type", "offline")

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

	claims, ok := readClaims(l.Token)
	if !ok {
		return "", time.Time{}
	}
	return claims.Subject, time.Unix(claims.Expires, 0)
}

// Withholds reports whether the token is an access token that doesn't allow an action, such as "push", on any of its
// repositories. It returns false if the token can't be read.
func (l Login) Withholds(action string) bool {
	claims, ok := readClaims(l.Token)
	for _, scope := range claims.Access {
		if slices.Contains(scope.Actions, action) {
			return false
		}
	}
	return ok
}

// tokenClaims holds the parts of a token that a client may rely on.
type tokenClaims struct {
	Subject string `json:"sub"`
	Expires int64  `json:"exp"`
	Access  []struct {
		Actions []string `json:"actions"`
	} `json:"access"`
}

// SubjectOf returns the subject of a JWT without verifying its signature, or "" if the token is no JWT.
func SubjectOf(token string) string {
	claims, _ := readClaims(token)
	return claims.Subject
}

// readClaims decodes a token without verifying its signature.
func readClaims(token string) (claims tokenClaims, ok bool) {
	// A JWT consists of a header, a payload and a signature.
	parts := strings.Split(token, ".")
	if len(parts) != 3 {
		return claims, false
	}

	payload, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil {
		return claims, false
	}

	err = json.Unmarshal(payload, &claims)
	return claims, err == nil
}
