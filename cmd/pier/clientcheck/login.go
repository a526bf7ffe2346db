package clientcheck

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"

	"pier/api/client"
)

// maxTokenResponse limits the response of a token service, in bytes.
const maxTokenResponse = 128 << 10

// maxTokenAge is half of the shortest lifetime that a token may have.
const maxTokenAge = 30 * time.Second

// bearerRealm matches the login address in a WWW-Authenticate header.
var bearerRealm = regexp.MustCompile(`(?i)^Bearer\b.*\brealm="(https?://[^"]+)"`)

const (
	dropsAuthorization = "a proxy drops or replaces the Authorization header; make it pass that header on"
	wrongRealm         = "the registry sends clients to the wrong login address; the proxy must pass on the Host header " +
		"with its port, or else the nodes need the right public-url"
)

// connect asks for /v2/ without credentials, as every client does first, and notes where it is told to log in.
func (c *checker) connect(ctx context.Context) (string, error) {
	header, err := c.ping(ctx)
	if err == nil && header.Get("Docker-Distribution-Api-Version") == "" {
		c.warn("the response lacks the header Docker-Distribution-Api-Version, so it may not come from a registry")
	}

	if client.StatusOf(err) == http.StatusUnauthorized {
		c.realm, err = parseRealm(header)
	}
	return "reached " + c.Server, err
}

func (c *checker) ping(ctx context.Context) (http.Header, error) {
	return c.send(ctx, request{method: http.MethodGet, url: c.at("/v2/"), limit: maxTokenResponse})
}

// at returns the URL of a path on the registry.
func (c *checker) at(path string) *url.URL { return c.server.ResolveReference(&url.URL{Path: path}) }

func parseRealm(header http.Header) (*url.URL, error) {
	for _, challenge := range header.Values("WWW-Authenticate") {
		if match := bearerRealm.FindStringSubmatch(challenge); match != nil {
			return url.Parse(match[1])
		}
	}

	return nil, explain(errors.New("the server asks for a login, but names no token service"),
		"a proxy asks for a login of its own, or drops the WWW-Authenticate header")
}

func (c *checker) hasCredentials() bool { return c.Login.Token != "" || c.Login.Cert != "" }

// logIn gets an access token, and checks that the registry recognizes it.
func (c *checker) logIn(ctx context.Context) (string, error) {
	// A client certificate gets no challenge, but only a token says whether its account may push.
	if c.realm == nil && c.Login.Cert == "" {
		return "the registry asks for no login", nil
	}

	tokenService, err := c.chooseTokenService(ctx)
	if err != nil {
		return "", err
	}

	c.token, err = c.fetchToken(ctx, tokenService, c.Login)
	if err != nil {
		return "", err
	}

	user, _ := client.Login{Token: c.token}.User()
	if c.hasCredentials() && user == "" {
		return "", explain(errors.New("the registry took the login for an anonymous one"), dropsAuthorization)
	}

	_, err = c.ping(ctx)
	if client.StatusOf(err) == http.StatusUnauthorized {
		return "", explain(err, dropsAuthorization)
	}

	if err == nil {
		c.tokenService = tokenService
		c.loggedIn = time.Now()
	}

	if user == "" {
		return "got an anonymous token, because there are no credentials for this server", err
	}
	return "logged in as " + user, err
}

// renewToken logs in again if the token may expire soon, as it can during a slow pull.
func (c *checker) renewToken(ctx context.Context) error {
	if c.tokenService == nil || time.Since(c.loggedIn) < maxTokenAge {
		return nil
	}

	token, err := c.fetchToken(ctx, c.tokenService, c.Login)
	if err != nil {
		return err
	}

	c.token = token
	c.loggedIn = time.Now()
	return nil
}

// chooseTokenService returns the address that gets the credentials. Clients send theirs to whichever address the
// challenge names, but pier sends them only to the server that they are meant for. Another address is therefore tested
// with an anonymous login.
func (c *checker) chooseTokenService(ctx context.Context) (*url.URL, error) {
	switch {
	case c.realm == nil:
		return c.at("/token"), nil

	case c.isOwn(c.realm):
		return c.realm, nil

	case c.server.Scheme == "https" && c.realm.Scheme != "https":
		return nil, explain(errors.New("clients are told to log in without TLS, at "+originOf(c.realm)),
			"the proxy must send X-Forwarded-Proto, and be listed in trusted-proxies; also check public-url")
	}

	if err := c.checkOtherRealm(ctx); err != nil {
		return nil, explain(err, wrongRealm)
	}

	c.warn("clients log in at " + originOf(c.realm) + ", which was tested without credentials")
	return c.at("/token"), nil
}

// checkOtherRealm checks that the login address issues tokens, and that they aren't those of another registry.
func (c *checker) checkOtherRealm(ctx context.Context) error {
	var err error
	c.token, err = c.fetchToken(ctx, c.realm, client.Login{})
	if err != nil {
		return err
	}

	header, err := c.ping(ctx)
	if strings.Contains(header.Get("WWW-Authenticate"), "invalid_token") {
		return fmt.Errorf("the registry refuses the tokens of %s: %w", originOf(c.realm), err)
	}
	return nil
}

// fetchToken asks a token service for permission to pull and push.
func (c *checker) fetchToken(ctx context.Context, service *url.URL, login client.Login) (string, error) {
	var body bytes.Buffer
	r := c.tokenRequest(*service, login)
	r.isLogin = true
	r.into = &body
	r.limit = maxTokenResponse

	if _, err := c.send(ctx, r); err != nil {
		return "", err
	}

	var response client.TokenAnswer
	if err := json.Unmarshal(body.Bytes(), &response); err != nil || response.Token == "" {
		return "", explain(errors.New("the response of "+originOf(service)+" contains no token"),
			"a proxy sends /token to another server; it must pass all paths on to the nodes")
	}
	return response.Token, nil
}

// tokenRequest returns the request that Docker would send: a form for a refresh token, and otherwise a GET request with
// the secret in its Authorization header.
func (c *checker) tokenRequest(service url.URL, login client.Login) request {
	params := url.Values{"service": {"pier"}, "scope": {"repository:" + c.Repository + ":pull,push"}}

	if login.Token != "" && login.Robot == "" {
		params.Set("client_id", client.ID)
		params.Set("grant_type", "refresh_token")
		params.Set("refresh_token", login.Token)

		header := http.Header{"Content-Type": {"application/x-www-form-urlencoded"}}
		return request{method: http.MethodPost, url: &service, header: header, body: strings.NewReader(params.Encode())}
	}

	header := http.Header{}
	if login.Token != "" {
		header.Set("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(login.Robot+":"+login.Token)))
	}

	service.RawQuery = strings.TrimPrefix(service.RawQuery+"&"+params.Encode(), "&")
	return request{method: http.MethodGet, url: &service, header: header}
}
