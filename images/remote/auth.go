package remote

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/netip"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"
	"oras.land/oras-go/v2/errdef"
	"oras.land/oras-go/v2/registry/remote/auth"

	"pier/internal/cache"
	"pier/internal/egress"
	"pier/internal/model"
)

// This file replaces the token cache of oras-go v2.7.0, which is unbounded, ignores expiry, and follows the challenge
// that a registry sends for an expired token.

const (
	// defaultTokenLifetime applies if a token service names no lifetime, as Docker's token specification says.
	defaultTokenLifetime = time.Minute
	// maxTokenLifetime bounds how long a token is used, so that changed permissions take effect.
	maxTokenLifetime = 10 * time.Minute
	// freshTokenAge is the age up to which a token is fresh enough to prove that content doesn't exist.
	freshTokenAge = 10 * time.Second
	// maxTokenBytes bounds the memory for the tokens of one Client.
	maxTokenBytes = 4 << 20
	// entryOverhead is the memory in bytes that a cached token needs in addition to its strings.
	entryOverhead = 256
	// maxTokenResponse bounds the response of a token service, in bytes.
	maxTokenResponse = 128 << 10
)

// errStaleToken ends an attempt whose cached token the registry has refused.
var errStaleToken = errors.New("the registry no longer accepts the token")

type token struct {
	value           string
	issued, expires time.Time
}

// tokenStore holds the tokens of one Client. It is safe for concurrent use.
type tokenStore struct {
	scheme  atomic.Int32 // the auth.Scheme of the latest challenge
	tokens  cache.Sized[string, token]
	fetches singleflight.Group
}

// authorize sends a request with a cached token. If that token or cached credentials may have caused a failure, it
// starts over without them, as a new `docker pull` would.
func (c *Client) authorize(req *http.Request) (*http.Response, error) {
	if loginProbeOf(req.Context()) != nil {
		probe := &attempt{client: c, fresh: true}
		return probe.send(req)
	}

	first := &attempt{client: c}
	resp, err := first.send(req)

	status := statusOf(err)
	if err == nil {
		status = resp.StatusCode
	}
	if !errors.Is(err, errStaleToken) && !first.needsRetry(req.Method, status) {
		return resp, err
	}
	if err == nil {
		discard(resp)
	}

	if req.GetBody != nil {
		body, err := req.GetBody()
		if err != nil {
			return nil, err
		}

		req = req.Clone(req.Context())
		req.Body = body
	}

	second := &attempt{client: c, fresh: true, refused: errors.Is(err, errStaleToken) || isDenial(status)}
	return second.send(req)
}

// attempt is one try to send a request, including the requests for its token. It implements auth.Cache and
// http.RoundTripper in order to observe what oras-go does.
type attempt struct {
	client  *Client
	fresh   bool // Cached tokens must not be used.
	refused bool // The previous attempt was refused, so the credential helper has to be asked again.

	reused         token // the cached token that was sent, if any
	isPing         bool
	usedHelper     bool
	identityToken  string // from the credential helper, if it has supplied one instead of a password
	helperPassword string
	fetchingToken  bool
	lifetime       time.Duration // of the token that is being fetched
}

func (a *attempt) send(req *http.Request) (*http.Response, error) {
	a.isPing = strings.HasSuffix(req.URL.Path, "/v2/")

	client := auth.Client{
		Client:               &http.Client{Transport: a},
		Cache:                a,
		Credential:           a.credential,
		ClientID:             "pier-mirror",
		Header:               http.Header{"User-Agent": {"pier/" + a.client.cfg.Version}},
		BlockedRealmPrefixes: []netip.Prefix{}, // The transport already checks the address of every request.
	}
	if traceOf(req.Context()).inspects {
		client.Header.Set(model.HeaderInspect, "true")
	}
	if traceOf(req.Context()).pushes {
		client.Header.Set(model.HeaderPushing, "true")
	}
	return client.Do(req)
}

// needsRetry reports whether a new token could change the status. Not all registries answer an old token with 401.
func (a *attempt) needsRetry(method string, status int) bool {
	switch {
	case method == http.MethodPut:
		return false // The first attempt may have used up an upload, and the second would hide the reason for that.
	case isDenial(status):
		return a.reused.value != "" || a.usedHelper
	case a.reused.value == "" || method != http.MethodGet || status == http.StatusTooManyRequests:
		return false
	case status == http.StatusNotFound:
		return time.Since(a.reused.issued) > freshTokenAge
	}
	return status >= http.StatusBadRequest
}

// credential returns the credentials for a host. Only the registry's own host has any.
func (a *attempt) credential(ctx context.Context, host string) (auth.Credential, error) {
	c := a.client

	switch {
	case host != c.base.Host:
		return auth.EmptyCredential, nil
	case c.helper == nil:
		return auth.Credential{Username: c.cfg.User, Password: c.cfg.Password}, nil
	case c.usesPlainHTTP() && c.cfg.Network != egress.Loopback:
		return auth.EmptyCredential, helperError("the credentials of a credential helper need HTTPS; change the URL")
	}

	a.usedHelper = true
	credential, err := c.helper.get(ctx, a.refused)
	a.helperPassword = credential.Password
	a.identityToken = credential.RefreshToken
	return credential, err
}

func (a *attempt) GetScheme(context.Context, string) (auth.Scheme, error) {
	return auth.Scheme(a.client.tokens.scheme.Load()), nil
}

func (a *attempt) GetToken(ctx context.Context, host string, scheme auth.Scheme, _ string) (string, error) {
	cached, ok := a.client.tokens.tokens.Get(tokenKey(ctx, host, scheme))
	if !ok || a.fresh || cached == a.reused || !time.Now().Before(cached.expires) {
		return "", errdef.ErrNotFound
	}

	a.reused = cached
	return cached.value, nil
}

// Set fetches and caches a token. Concurrent requests for one repository share the work.
func (a *attempt) Set(
	ctx context.Context, host string, scheme auth.Scheme, _ string, fetch func(context.Context) (string, error),
) (string, error) {
	if a.reused.value != "" {
		return "", errStaleToken
	}

	key := tokenKey(ctx, host, scheme)
	if loginProbeOf(ctx) != nil {
		return a.fetchToken(ctx, key, scheme, fetch) // The other requests may be waiting for this one.
	}

	isOwn := false
	value, err, _ := a.client.tokens.fetches.Do(key, func() (any, error) {
		isOwn = true
		return a.fetchToken(ctx, key, scheme, fetch)
	})
	if err != nil && !isOwn {
		return a.fetchToken(ctx, key, scheme, fetch) // The other request may just have been canceled.
	}

	a.usedHelper = a.client.helper != nil
	return value.(string), err
}

func (a *attempt) fetchToken(
	ctx context.Context, key string, scheme auth.Scheme, fetch func(context.Context) (string, error),
) (string, error) {
	a.fetchingToken = true
	defer func() { a.fetchingToken = false }()

	issued := time.Now()
	a.lifetime = defaultTokenLifetime
	value, err := fetch(ctx)
	if err != nil {
		return "", err
	}

	// The margin keeps a token from expiring on its way to the registry.
	fetched := token{value: value, issued: issued, expires: issued.Add(a.lifetime * 9 / 10)}
	a.client.tokens.tokens.Add(key, fetched, len(key)+len(value)+entryOverhead)
	a.client.tokens.scheme.Store(int32(scheme))
	return value, nil
}

// tokenKey identifies a token by the scope that the request needs, since challenges may name other scopes.
func tokenKey(ctx context.Context, host string, scheme auth.Scheme) string {
	if scheme == auth.SchemeBasic {
		return host
	}
	return host + " " + strings.Join(auth.GetAllScopesForHost(ctx, host), " ")
}

// challengeScope matches the scope parameter of a WWW-Authenticate header.
var challengeScope = regexp.MustCompile(`\bscope="[^"]*"`)

func (a *attempt) RoundTrip(req *http.Request) (*http.Response, error) {
	// Both a redirect and the address of an upload could lead there.
	if a.isPush(req) && req.URL.Scheme != "https" && !a.client.usesPlainHTTP() {
		if req.Body != nil {
			_ = req.Body.Close()
		}
		return nil, invalidContent("the registry asks for uploads without TLS; its proxy may lack X-Forwarded-Proto")
	}

	resp, err := a.sendUnlessRefused(req)
	if err != nil {
		return nil, err
	}

	// The explanation can't be returned as an error, because oras-go needs the response to answer a challenge. Nor can it
	// be taken from that library's error, which lacks the request's credentials that have to be redacted.
	if reason := a.readExplanation(req, resp); reason != (explanation{}) {
		traceOf(req.Context()).explanation = reason
	}

	// ghcr.io names a placeholder repository in its challenge for /v2/, and then refuses a token for it.
	challenge := resp.Header.Get("WWW-Authenticate")
	if challenge != "" && a.isPing {
		resp.Header.Set("WWW-Authenticate", challengeScope.ReplaceAllString(challenge, `scope=""`))
	}

	if !a.fetchingToken {
		return resp, nil
	}

	traceOf(req.Context()).tokenStatus = resp.StatusCode
	if err := a.readLifetime(resp); err != nil {
		return nil, err
	}
	return resp, nil
}

func (a *attempt) isPush(req *http.Request) bool {
	return !a.fetchingToken && (req.Method == http.MethodPost || req.Method == http.MethodPut)
}

// readLifetime notes the lifetime in the response of a token service, and leaves the body readable.
func (a *attempt) readLifetime(resp *http.Response) error {
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxTokenResponse))
	if err := errors.Join(err, resp.Body.Close()); err != nil {
		return err
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))

	var fields struct {
		Seconds int32 `json:"expires_in"`
	}
	if json.Unmarshal(body, &fields) == nil && fields.Seconds > 0 {
		a.lifetime = min(time.Duration(fields.Seconds)*time.Second, maxTokenLifetime)
	}
	return nil
}
