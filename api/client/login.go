package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"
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

// bearer gets access tokens and reuses them while they are valid.
type bearer struct {
	login Login

	busy   chan struct{}          // holds a value while tokens is used, which may include a request
	tokens map[string]accessToken // by scope
}

type accessToken struct {
	text string
	ends time.Time
}

// ID is the OAuth client ID that this client sends to the token endpoint.
const ID = "pier"

// controlScope is the token scope for admin API calls. Calls on a repository need that repository's scope as well.
const controlScope = "cluster:pier:admin registry:catalog:*"

// LogIn checks a user's password or a robot's secret. The returned Login has a refresh token for a user, and the secret
// itself for a robot. A wrong name or password is an *Error with the status 401.
func (c *Client) LogIn(ctx context.Context, user, password string) (Login, error) {
	form := Login{Robot: user, Token: password}.form()
	form.Set("access_type", "offline")
	answer, err := c.token(ctx, form, controlScope)
	if err == nil && answer.RefreshToken == "" { // robots get no refresh token
		return Login{Robot: user, Token: password}, nil
	}
	return Login{Token: answer.RefreshToken}, err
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

func (c *Client) token(ctx context.Context, form url.Values, scope string) (out TokenAnswer, err error) {
	form.Set("service", "pier")
	form.Set("client_id", ID)
	form.Set("scope", scope)
	body := strings.NewReader(form.Encode())
	resp, err := c.send(ctx, http.MethodPost, "/token", "", "application/x-www-form-urlencoded", body)
	if err == nil {
		err = decode(resp, &out)
	}
	return out, err
}

// authorize adds an access token for the scope to a request. It adds none if the scope is empty or the client has no
// login.
func (c *Client) authorize(req *http.Request, scope string) error {
	if c.login == nil || scope == "" {
		return nil
	}
	select {
	case c.login.busy <- struct{}{}:
		defer func() { <-c.login.busy }()
	case <-req.Context().Done():
		return req.Context().Err()
	}
	token := c.login.tokens[scope]
	if time.Now().After(token.ends) {
		answer, err := c.token(req.Context(), c.login.login.form(), scope)
		var refused *Error
		if errors.As(err, &refused) && refused.Status == http.StatusUnauthorized {
			if c.login.login.Robot == AnyAccount {
				return fmt.Errorf("the token is not valid; it may have expired or been revoked: %w", err)
			}
			return fmt.Errorf("the login is no longer valid; run `pier login` again: %w", err)
		}
		if err != nil {
			return err
		}
		token = accessToken{answer.AccessToken, time.Now().Add(time.Duration(answer.ExpiresIn) * time.Second / 2)}
		c.login.tokens[scope] = token
	}
	req.Header.Set("Authorization", "Bearer "+token.text)
	return nil
}

// Certified returns the user that the server recognizes by this client's certificate.
func (c *Client) Certified(ctx context.Context) (user string, err error) {
	var answer TokenAnswer
	if err := c.call(ctx, http.MethodGet, "/token?service=pier", controlScope, nil, &answer); err != nil {
		return "", err
	}
	if user, _ = (Login{Token: answer.AccessToken}).User(); user == "" {
		return "", errors.New("the server accepts no client certificates (see its setting tls-client-ca)")
	}
	return user, nil
}

// connectWait is the timeout for opening a connection, and for the TLS handshake. It doesn't limit the wait for a
// response.
const connectWait = 10 * time.Second

// transport trusts the login's CA in addition to the system's, and sends the login's client certificate.
func (l Login) transport() *http.Transport {
	t := &http.Transport{
		Proxy: http.ProxyFromEnvironment, ForceAttemptHTTP2: true, TLSClientConfig: &tls.Config{},
		TLSHandshakeTimeout: connectWait,
	}
	if strings.TrimSpace(l.CA) != "" { // reading the system's CAs takes longer than most commands
		roots, err := x509.SystemCertPool()
		if err != nil {
			roots = x509.NewCertPool()
		}
		roots.AppendCertsFromPEM([]byte(l.CA))
		t.TLSClientConfig.RootCAs = roots
	}
	if l.Cert != "" {
		t.TLSClientConfig.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			pair, err := tls.LoadX509KeyPair(l.Cert, l.Key)
			if err != nil {
				return nil, fmt.Errorf("the certificate %s with the key %s: %w", l.Cert, l.Key, err)
			}
			return &pair, nil
		}
	}
	return t
}
