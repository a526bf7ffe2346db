package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"pier/internal/cafile"
	"pier/internal/egress"
)

// Login holds the credentials for a server: a refresh token, a robot's secret or a client certificate.
type Login struct {
	// Token is a refresh token or, if Robot is set, that account's secret.
	Token string `json:"token"`
	// Robot is the name of the robot that Token belongs to, or AnyAccount. It is empty for a refresh token.
	Robot string `json:"robot,omitempty"`
	// Cert is the path of a client certificate file, which is read again for each connection.
	Cert string `json:"cert,omitempty"`
	// Key is the path of the client certificate's private key file.
	Key string `json:"key,omitempty"`
	// CA holds PEM certificates to trust in addition to the system's CAs.
	CA string `json:"ca,omitempty"`
}

// AnyAccount is the value of Login.Robot when only a token or a secret is known, but not its owner's name. The node
// then identifies the account from the token.
const AnyAccount = "<token>"

// tokenCache holds the access tokens that a client has obtained with its credentials.
type tokenCache struct {
	// lock guards tokens. It stays locked during token requests, so it is a channel rather than a mutex, which lets a
	// waiting request be canceled.
	lock chan struct{}
	// tokens maps each scope to its most recent access token.
	tokens map[string]accessToken
	// isDoubtful is set after status 401, so that the next request gets a new token.
	isDoubtful atomic.Bool
}

type accessToken struct {
	text    string
	renewAt time.Time
}

// ID is the OAuth client ID that this client sends to the token endpoint.
const ID = "pier"

// controlScope is the token scope for admin API calls. Calls on a repository need that repository's scope as well.
const controlScope = "cluster:pier:admin registry:catalog:*"

// statusScope is the token scope for the status. The request for such a token has StatusTokenQuery as its query,
// because a node without a quorum issues no other tokens.
const statusScope = "cluster:pier:admin"

// StatusTokenQuery marks a request to the token service that is made only to read the status.
const StatusTokenQuery = "for=status"

// LogIn verifies a user's password or a robot's secret, and returns credentials for later use: a refresh token for a
// user, or the secret itself for a robot. If the name or password is wrong, LogIn returns an *Error with status 401.
func (c *Client) LogIn(ctx context.Context, user, password string) (Login, error) {
	credentials := Login{Robot: user, Token: password}
	form := credentials.form()
	form.Set("access_type", "offline")

	response, err := c.requestToken(ctx, form, controlScope)
	if err != nil {
		return Login{}, err
	}

	// Robots aren't issued refresh tokens, so they keep using their secret.
	if response.RefreshToken == "" {
		return credentials, nil
	}
	return Login{Token: response.RefreshToken}, nil
}

// form returns the form values that exchange the credentials for an access token.
func (l Login) form() url.Values {
	if l.Robot != "" {
		return url.Values{"grant_type": {"password"}, "username": {l.Robot}, "password": {l.Token}}
	}
	return url.Values{"grant_type": {"refresh_token"}, "refresh_token": {l.Token}}
}

// TokenAnswer is a response from the token endpoint, as defined by Docker's token authentication protocol.
type TokenAnswer struct {
	// Token is the access token.
	Token string `json:"token"`
	// AccessToken repeats Token, because clients differ in which of the two fields they read.
	AccessToken string `json:"access_token"`
	// ExpiresIn is the lifetime of the access token, in seconds.
	ExpiresIn int `json:"expires_in"`
	// RefreshToken can be exchanged for new access tokens. It is issued to users who request offline access.
	RefreshToken string `json:"refresh_token,omitempty"`
	// IssuedType is the type of the issued token. It is set only for a token exchange (RFC 8693).
	IssuedType string `json:"issued_token_type,omitempty"`
	// Type is the authentication scheme to use with the token. It is set only for a token exchange.
	Type string `json:"token_type,omitempty"`
}

// requestToken asks the token endpoint for a token with the given scope. form must contain the credentials;
// requestToken adds the other parameters to it.
func (c *Client) requestToken(ctx context.Context, form url.Values, scope string) (TokenAnswer, error) {
	form.Set("service", "pier")
	form.Set("client_id", ID)
	form.Set("scope", scope)

	path := "/token"
	if scope == statusScope {
		path += "?" + StatusTokenQuery
	}

	body := strings.NewReader(form.Encode())
	resp, err := c.send(ctx, http.MethodPost, path, "", "application/x-www-form-urlencoded", body)
	if err != nil {
		return TokenAnswer{}, err
	}

	var response TokenAnswer
	err = decode(resp, &response)
	return response, err
}

// authorize adds an access token for the scope to the request, reusing a cached token if possible. It does nothing if
// the scope is empty or the client has no credentials.
func (c *Client) authorize(req *http.Request, scope string) error {
	if c.auth == nil || scope == "" {
		return nil
	}

	select {
	case c.auth.lock <- struct{}{}:
		defer func() { <-c.auth.lock }()
	case <-req.Context().Done():
		return req.Context().Err()
	}

	if c.auth.isDoubtful.Swap(false) {
		clear(c.auth.tokens)
	}
	if time.Now().After(c.auth.tokens[scope].renewAt) {
		token, err := c.newAccessToken(req.Context(), scope)
		if err != nil {
			return err
		}
		c.auth.tokens[scope] = token
	}

	req.Header.Set("Authorization", "Bearer "+c.auth.tokens[scope].text)
	return nil
}

// newAccessToken exchanges the client's credentials for an access token, to be renewed halfway through its lifetime.
func (c *Client) newAccessToken(ctx context.Context, scope string) (accessToken, error) {
	credentials := c.opts.Login

	response, err := c.requestToken(ctx, credentials.form(), scope)
	if StatusOf(err) == http.StatusUnauthorized {
		if credentials.Robot == AnyAccount {
			return accessToken{}, fmt.Errorf("the token is not valid; it may have expired or been revoked: %w", err)
		}
		return accessToken{}, fmt.Errorf("the login is no longer valid; run `pier auth login` again: %w", err)
	}
	if err != nil {
		return accessToken{}, err
	}

	lifetime := time.Duration(response.ExpiresIn) * time.Second
	return accessToken{text: response.AccessToken, renewAt: time.Now().Add(lifetime / 2)}, nil
}

// Certified returns the name of the account that the client's TLS certificate authenticates as. It returns an error if
// the server rejects the certificate, or isn't configured to accept client certificates.
func (c *Client) Certified(ctx context.Context) (user string, err error) {
	var response TokenAnswer
	if err := c.call(ctx, http.MethodGet, "/token?service=pier", controlScope, nil, &response); err != nil {
		return "", err
	}

	user, _ = Login{Token: response.AccessToken}.User()
	if user == "" {
		return "", errors.New("the server accepts no client certificates (see its tls-client-ca setting)")
	}
	return user, nil
}

// connectTimeout is the timeout for opening a connection, and for the TLS handshake. It doesn't limit the wait for a
// response.
const connectTimeout = 10 * time.Second

// Transport returns an HTTP transport that trusts l.CA in addition to the system's CAs, and presents the client
// certificate if there is one.
func (l Login) Transport() *http.Transport {
	tlsConfig := &tls.Config{}

	// Loading the system's CAs takes longer than running most pier commands, so do it here only if a CA has to be added
	// to them.
	if strings.TrimSpace(l.CA) != "" {
		tlsConfig.RootCAs = cafile.SystemRootsWith(l.CA)
	}

	if l.Cert != "" {
		tlsConfig.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			pair, err := cafile.LoadKeyPair(l.Cert, l.Key)
			if err != nil {
				return nil, fmt.Errorf("load the client certificate %s with the key %s: %w", l.Cert, l.Key, err)
			}
			return &pair, nil
		}
	}

	return &http.Transport{
		Proxy:                  http.ProxyFromEnvironment,
		OnProxyConnectResponse: egress.ExplainProxyRefusal,
		ForceAttemptHTTP2:      true,
		TLSClientConfig:        tlsConfig,
		TLSHandshakeTimeout:    connectTimeout,
	}
}
