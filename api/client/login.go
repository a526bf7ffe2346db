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

// Login has the credentials for a server: a refresh token, a robot's secret, or the files of a client certificate and
// its key, which are read for each connection. CA is PEM to trust in addition to the system's CAs.
type Login struct {
	Token string `json:"token"`
	Robot string `json:"robot,omitempty"` // the robot, if Token is a robot's secret
	Cert  string `json:"cert,omitempty"`
	Key   string `json:"key,omitempty"`
	CA    string `json:"ca,omitempty"`
}

// AnyAccount is the Robot of a Login that has only a token or a secret. The node finds the account by the token.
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

// ID is the client_id of this client at the token service.
const ID = "pier"

// controlScope is the token scope that the admin API needs, besides those of repositories.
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

// form returns the form that gets a token for the login.
func (l Login) form() url.Values {
	if l.Robot != "" {
		return url.Values{"grant_type": {"password"}, "username": {l.Robot}, "password": {l.Token}}
	}
	return url.Values{"grant_type": {"refresh_token"}, "refresh_token": {l.Token}}
}

// TokenAnswer is the answer in the Docker token protocol. Some clients read token, others access_token; both are equal.
type TokenAnswer struct {
	Token        string `json:"token"`
	AccessToken  string `json:"access_token"`
	ExpiresIn    int    `json:"expires_in"`
	RefreshToken string `json:"refresh_token,omitempty"`
	// These are only in the answer to a token exchange (RFC 8693).
	IssuedType string `json:"issued_token_type,omitempty"`
	Type       string `json:"token_type,omitempty"`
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

// connectWait bounds the time to connect. An answer may take longer.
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
