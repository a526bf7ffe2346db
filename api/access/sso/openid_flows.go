package sso

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"pier/api/client"
	"pier/internal/egress"
)

// Google refuses the scope offline_access. It issues a refresh token at each login only with these parameters.
const (
	googleIssuer       = "https://accounts.google.com"
	googleOfflineQuery = "?access_type=offline&prompt=consent"
)

// OAuth returns the issuer's endpoints, with the credentials and scopes for a login through an OpenID provider. It
// returns an *UnreachableError if discovery fails or yields no usable URLs.
func (s *Issuers) OAuth(ctx context.Context, p Provider) (*oauth2.Config, error) {
	issuer := p.Issuer()
	cache := s.cacheFor(issuer)
	if _, err := cache.ensureFresh(ctx); err != nil {
		return nil, err
	}

	doc := cache.document()
	if !issuer.mayReach(doc.Authorization) || !issuer.mayReach(doc.Token) {
		err := errors.New("the discovery document lacks a usable authorization_endpoint or token_endpoint")
		return nil, issuer.unreachable(err)
	}

	if issuer.URL == googleIssuer {
		doc.Authorization += googleOfflineQuery
	}

	return &oauth2.Config{
		ClientID:     p.OIDC.ClientID,
		ClientSecret: p.OIDC.ClientSecret,
		Scopes:       p.scopes(doc.Scopes),
		Endpoint:     oauth2.Endpoint{AuthURL: doc.Authorization, TokenURL: doc.Token, DeviceAuthURL: doc.Device},
	}, nil
}

// StartDevice starts a device flow (RFC 8628). It returns a *RefusedError or an *UnreachableError.
func (s *Issuers) StartDevice(ctx context.Context, p Provider) (*client.DeviceLogin, error) {
	cfg, err := s.OAuth(ctx, p)
	if err != nil {
		return nil, err
	}

	endpoint, err := url.Parse(cfg.Endpoint.DeviceAuthURL)
	if err != nil || endpoint.Host == "" {
		return nil, &RefusedError{Provider: p.Name, Description: "the provider offers no device flow"}
	}

	ctx = oidc.ClientContext(ctx, s.cacheFor(p.Issuer()).client)

	// The secret may enter the form only if the issuer insists, because Dex 2.45.1 passes it on from there to the browser
	// of whoever has started the login. DeviceAuth sends no secret by itself, so this URL puts it in the header.
	withSecret := *cfg
	if cfg.ClientSecret != "" {
		endpoint.User = url.UserPassword(url.QueryEscape(cfg.ClientID), url.QueryEscape(cfg.ClientSecret))
		withSecret.Endpoint.DeviceAuthURL = endpoint.String()
	}

	device, err := withSecret.DeviceAuth(ctx)
	if cfg.ClientSecret != "" && refusesClient(err) {
		device, err = cfg.DeviceAuth(ctx, oauth2.SetAuthURLParam("client_secret", cfg.ClientSecret))
	}
	if err != nil {
		return nil, p.classifyError(err)
	}

	return &client.DeviceLogin{
		Code:     device.DeviceCode,
		UserCode: device.UserCode,
		URL:      cmp.Or(device.VerificationURIComplete, device.VerificationURI),
		Interval: device.Interval,
	}, nil
}

// Code is either an OAuth authorization code with its redirect URL and PKCE verifier, or a device code.
type Code struct{ Code, Redirect, Verifier, Device string }

// Tokens holds what an issuer sends for a login or a renewal.
type Tokens struct {
	ID string
	// Access lets Pier request the user's UserInfo until AccessExpires, which is zero if the issuer doesn't say.
	Access        string
	AccessExpires time.Time
	// Refresh lets Pier ask the issuer about the user again. It is empty if the issuer sends none that Pier can store.
	Refresh string
}

func tokensOf(response *oauth2.Token) Tokens {
	tokens := Tokens{Access: response.AccessToken, AccessExpires: response.Expiry}
	tokens.ID, _ = response.Extra("id_token").(string)
	if len(response.RefreshToken) <= maxToken {
		tokens.Refresh = response.RefreshToken
	}
	return tokens
}

// Redeem exchanges a code for tokens. The caller must verify the ID token. Redeem returns a *RefusedError if the issuer
// refuses the request, a *RejectedError if it sends no ID token, and an *UnreachableError if it fails in any other way.
func (s *Issuers) Redeem(ctx context.Context, p Provider, code Code) (Tokens, error) {
	cfg, err := s.OAuth(ctx, p)
	if err != nil {
		return Tokens{}, err
	}
	cfg.RedirectURL = code.Redirect

	options := []oauth2.AuthCodeOption{oauth2.VerifierOption(code.Verifier)}
	if code.Device != "" {
		// DeviceAccessToken would occupy this node until the user has logged in, so the client does the polling.
		options = []oauth2.AuthCodeOption{
			oauth2.SetAuthURLParam("grant_type", client.DeviceGrant),
			oauth2.SetAuthURLParam("device_code", code.Device),
		}
	}

	cache := s.cacheFor(p.Issuer())
	response, err := cache.exchange(*cfg, func(cfg *oauth2.Config) (*oauth2.Token, error) {
		return cfg.Exchange(oidc.ClientContext(ctx, cache.client), code.Code, options...)
	})
	if err != nil {
		return Tokens{}, p.classifyError(err)
	}

	tokens := tokensOf(response)
	if tokens.ID == "" {
		return Tokens{}, rejected("the issuer's response has no ID token; check the provider's scopes")
	}
	return tokens, nil
}

// exchange requests tokens. Some issuers register each client for only one way of sending its secret, which discovery
// doesn't tell, so exchange tries the other way if the client is refused. oauth2.AuthStyleAutoDetect would do that
// after any error, and so repeat each pending device poll.
func (c *issuerCache) exchange(
	cfg oauth2.Config, request func(*oauth2.Config) (*oauth2.Token, error),
) (*oauth2.Token, error) {
	styles := []oauth2.AuthStyle{oauth2.AuthStyleInHeader, oauth2.AuthStyleInParams}
	if cfg.ClientSecret == "" {
		styles = styles[1:]
	} else if accepted, _ := c.authStyles.Load(cfg.ClientID); accepted == oauth2.AuthStyleInParams {
		slices.Reverse(styles)
	}

	var refusal error
	for _, style := range styles {
		cfg.Endpoint.AuthStyle = style

		token, err := request(&cfg)
		if !refusesClient(err) {
			c.authStyles.Store(cfg.ClientID, style)
			return token, err
		}

		// An issuer that calls the request invalid may not even have looked at the secret.
		if refusal == nil || errorCodeOf(refusal) == "invalid_request" {
			refusal = err
		}
	}
	return nil, refusal
}

func errorCodeOf(err error) string {
	if refusal, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		return refusal.ErrorCode
	}
	return ""
}

// refusesClient reports whether an issuer may have refused a request for the place of the client's secret in it.
func refusesClient(err error) bool {
	refusal, ok := errors.AsType[*oauth2.RetrieveError](err)
	if !ok {
		return false
	}

	status := refusal.Response.StatusCode
	isAboutClient := slices.Contains(
		[]string{"", "invalid_client", "unauthorized_client", "invalid_request"}, refusal.ErrorCode)

	if status == http.StatusBadRequest || status == http.StatusForbidden {
		return isAboutClient
	}
	return status == http.StatusUnauthorized
}

// RefusedError is an OpenID provider's refusal of a login. Its text is safe to show to the user.
type RefusedError struct {
	Provider string
	// Code and Description are the error and error_description of OAuth 2.0.
	Code, Description string
}

func (e *RefusedError) Error() string {
	return fmt.Sprintf("%s refused the login: %.300q", e.Provider, strings.Trim(e.Code+": "+e.Description, ": "))
}

// classifyError converts an error from x/oauth2 to a *RefusedError or an *UnreachableError.
func (p Provider) classifyError(err error) error {
	refused, responded := errors.AsType[*oauth2.RetrieveError](err)
	if !responded {
		return p.Issuer().unreachable(err)
	}
	if refused.Response.StatusCode/100 != 4 {
		return p.Issuer().unreachable(errors.New("the issuer responded with " + refused.Response.Status))
	}

	return p.refusal(refused)
}

// refusal describes an issuer's error response without Pier's credentials and the given secrets.
func (p Provider) refusal(refused *oauth2.RetrieveError, secrets ...string) *RefusedError {
	secrets = append(secrets, p.OIDC.ClientSecret, egress.Credentials(refused.Response.Request))
	return &RefusedError{
		Provider:    p.Name,
		Code:        egress.Redact(cmp.Or(refused.ErrorCode, refused.Response.Status), secrets...),
		Description: egress.Redact(refused.ErrorDescription, secrets...),
	}
}
