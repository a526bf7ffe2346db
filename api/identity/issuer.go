package identity

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/go-jose/go-jose/v4"
	"golang.org/x/oauth2"
	"golang.org/x/sync/singleflight"
)

const (
	issuerTimeout      = 5 * time.Second
	minRefreshInterval = 10 * time.Second // between two requests to an issuer
	maxRefreshWaiters  = 128              // tokens that may wait for an answer; others are refused
	staleKeysWait      = time.Second      // how long a token waits for newer keys while the cached ones are still valid
	keyRefreshAge      = time.Hour        // age at which keys are fetched again, which drops those that the issuer withdrew
	maxKeyAge          = 24 * time.Hour   // keys stay valid this long while the issuer is unreachable
	maxIssuerResponse  = 1 << 20
	maxKeys            = 100
)

// discoveryDocument is the part of an issuer's discovery document that Pier uses.
type discoveryDocument struct {
	Authorization string                    `json:"authorization_endpoint"`
	Token         string                    `json:"token_endpoint"`
	Keys          string                    `json:"jwks_uri"`
	Algorithms    []jose.SignatureAlgorithm `json:"id_token_signing_alg_values_supported"`
	AuthMethods   []string                  `json:"token_endpoint_auth_methods_supported"`
}

// issuerCache holds an issuer's discovery document and keys. It refreshes them on demand, at a limited rate.
type issuerCache struct {
	issuer    Issuer
	now       func() time.Time
	client    *http.Client
	refreshes singleflight.Group
	// waiting counts requests that wait for the issuer. Their number is limited, so that the node can still serve
	// others.
	waiting atomic.Int64

	mu          sync.Mutex
	doc         discoveryDocument
	keys        []jose.JSONWebKey
	fetchedAt   time.Time // when doc and keys were received; zero means never
	lastAttempt time.Time
	lastErr     error // error of the last request
}

// DialFunc opens a connection, like net.Dialer.DialContext.
type DialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// client returns an HTTP client that follows no redirects and keeps no connections.
func (i Issuer) client(dial DialFunc) *http.Client {
	roots, _ := rootsOf(i.CA) // checked by Validate
	t := &http.Transport{
		Proxy: http.ProxyFromEnvironment, ForceAttemptHTTP2: true, DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10,
		TLSClientConfig: &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: roots}, DialContext: dial,
	}
	return &http.Client{Transport: limitedTransport{issuer: i, next: t}, Timeout: issuerTimeout,
		CheckRedirect: func(r *http.Request, _ []*http.Request) error {
			return fmt.Errorf("it redirects to %s; configure the address that it redirects to", r.URL.Host)
		}}
}

// limitedTransport limits the size of answers, and refuses requests to URLs that mayReach rejects.
type limitedTransport struct {
	issuer Issuer
	next   http.RoundTripper
}

func (b limitedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if !b.issuer.mayReach(r.URL.String()) {
		return nil, fmt.Errorf("it uses the address %s, which has no TLS", r.URL.Host)
	}
	resp, err := b.next.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	resp.Body = http.MaxBytesReader(nil, resp.Body, maxIssuerResponse)
	return resp, nil
}

// ensureFresh refreshes the cache if necessary and returns the issuer's signature algorithms.
func (p *issuerCache) ensureFresh(ctx context.Context) ([]jose.SignatureAlgorithm, error) {
	p.mu.Lock()
	age := p.now().Sub(p.fetchedAt)
	p.mu.Unlock()
	switch {
	case age >= maxKeyAge:
		if err := p.refresh(ctx); err != nil {
			return nil, err
		}
	case age >= keyRefreshAge:
		brief, cancel := context.WithTimeout(ctx, staleKeysWait)
		_ = p.refresh(brief) // the cached keys are still valid, so ignore an error
		cancel()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.doc.Algorithms, nil
}

// refresh refreshes the cache. Concurrent callers share one request. Within minRefreshInterval, the last result is reused.
func (p *issuerCache) refresh(ctx context.Context) error {
	if fault, soon := p.recentResult(); soon {
		return fault
	}
	defer p.waiting.Add(-1)
	if p.waiting.Add(1) > maxRefreshWaiters {
		return &UnreachableError{Issuer: p.issuer.URL, Err: fmt.Errorf("%d logins already wait for it", maxRefreshWaiters)}
	}
	done := p.refreshes.DoChan("", func() (any, error) {
		if fault, soon := p.recentResult(); soon { // another caller has just asked
			return nil, fault
		}
		// The request must go on if its first caller goes away, because others wait for it too.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), issuerTimeout)
		defer cancel()
		doc, keys, err := p.fetch(oidc.ClientContext(ctx, p.client))
		if err != nil {
			err = &UnreachableError{Issuer: p.issuer.URL, Err: err}
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		p.lastAttempt, p.lastErr = p.now(), err
		if err == nil {
			p.doc, p.keys, p.fetchedAt = doc, keys, p.lastAttempt
		}
		return nil, err
	})
	select {
	case r := <-done:
		return r.Err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// recentResult returns the result of the last request. soon reports whether that was less than minRefreshInterval ago.
func (p *issuerCache) recentResult() (fault error, soon bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.lastErr, !p.lastAttempt.IsZero() && p.now().Sub(p.lastAttempt) < minRefreshInterval
}

func (p *issuerCache) fetch(ctx context.Context) (discoveryDocument, []jose.JSONWebKey, error) {
	if p.issuer.Keys != "" {
		keys, err := parseKeys(strings.NewReader(p.issuer.Keys))
		return discoveryDocument{Algorithms: asymmetric}, keys, err
	}
	var doc discoveryDocument
	provider, err := oidc.NewProvider(ctx, p.issuer.URL)
	if err == nil {
		err = provider.Claims(&doc)
	}
	if err != nil {
		return doc, nil, err
	}
	doc.Algorithms = slices.DeleteFunc(doc.Algorithms, func(a jose.SignatureAlgorithm) bool {
		return !slices.Contains(asymmetric, a)
	})
	if len(doc.Algorithms) == 0 {
		doc.Algorithms = []jose.SignatureAlgorithm{jose.RS256} // the default of the standard
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, doc.Keys, nil)
	if err != nil {
		return doc, nil, err
	}
	resp, err := p.client.Do(req)
	if err != nil {
		return doc, nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return doc, nil, fmt.Errorf("get its keys: %s", resp.Status)
	}
	keys, err := parseKeys(resp.Body)
	return doc, keys, err
}

// parseKeys parses a key set and drops keys that can't sign ID tokens.
func parseKeys(r io.Reader) ([]jose.JSONWebKey, error) {
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.NewDecoder(r).Decode(&set); err != nil {
		return nil, fmt.Errorf("read its keys: %w", err)
	}
	var out []jose.JSONWebKey
	for _, raw := range set.Keys {
		var k jose.JSONWebKey
		if k.UnmarshalJSON(raw) == nil && k.Valid() && k.IsPublic() && (k.Use == "" || k.Use == "sig") && len(out) < maxKeys {
			out = append(out, k)
		}
	}
	if len(out) == 0 {
		return nil, errors.New("none of its keys can sign ID tokens")
	}
	return out, nil
}

// candidateKeys returns the keys that may have made a signature.
func (p *issuerCache) candidateKeys(h jose.Header) []jose.JSONWebKey {
	p.mu.Lock()
	defer p.mu.Unlock()
	var out []jose.JSONWebKey
	for _, k := range p.keys {
		if (h.KeyID == "" || h.KeyID == k.KeyID) && (k.Algorithm == "" || k.Algorithm == h.Algorithm) {
			out = append(out, k)
		}
	}
	return out
}

// verify checks a token's signature and returns its payload. It asks the issuer for new keys if it doesn't know the
// token's key ID, or if the token has none and no known key fits.
func (p *issuerCache) verify(ctx context.Context, token string) ([]byte, error) {
	algorithms, err := p.ensureFresh(ctx)
	if err != nil {
		return nil, err
	}
	signed, err := jose.ParseSignedCompact(token, algorithms)
	var algorithm *jose.ErrUnexpectedSignatureAlgorithm
	if errors.As(err, &algorithm) {
		return nil, rejected("its algorithm is not one that the issuer announces: %v", algorithms)
	}
	if err != nil {
		return nil, rejected("it is malformed")
	}
	header := signed.Signatures[0].Header
	for first := true; ; first = false {
		candidates := p.candidateKeys(header)
		for _, k := range candidates {
			if payload, err := signed.Verify(&k); err == nil {
				return payload, nil
			}
		}
		if !first || len(candidates) > 0 && header.KeyID != "" {
			return nil, rejected("no key of %s fits its signature", p.issuer.URL)
		}
		if err := p.refresh(ctx); err != nil {
			return nil, err
		}
	}
}

// Endpoint returns the issuer's URLs for logins, and how a node sends its client secret there. It returns an
// *UnreachableError if the issuer gives no usable answer.
func (s *Issuers) Endpoint(ctx context.Context, i Issuer) (oauth2.Endpoint, error) {
	p := s.cacheFor(i)
	if _, err := p.ensureFresh(ctx); err != nil {
		return oauth2.Endpoint{}, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	at := oauth2.Endpoint{AuthURL: p.doc.Authorization, TokenURL: p.doc.Token, AuthStyle: oauth2.AuthStyleInHeader}
	if !i.mayReach(at.AuthURL) || !i.mayReach(at.TokenURL) {
		return oauth2.Endpoint{}, &UnreachableError{
			Issuer: i.URL, Err: errors.New("its configuration lacks a usable authorization_endpoint or token_endpoint"),
		}
	}
	if slices.Contains(p.doc.AuthMethods, "client_secret_post") {
		at.AuthStyle = oauth2.AuthStyleInParams
	}
	return at, nil
}

// Code is an authorization code with the redirect URL and the PKCE verifier of its login.
type Code struct{ Code, Redirect, Verifier string }

// Redeem exchanges an authorization code for an ID token. The client secret may be empty. It returns a *RejectedError
// if the issuer refuses the code or sends no ID token, and an *UnreachableError after any other failure of the issuer.
func (s *Issuers) Redeem(ctx context.Context, i Issuer, clientID, secret string, c Code) (string, error) {
	at, err := s.Endpoint(ctx, i)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, issuerTimeout)
	defer cancel()
	if secret == "" {
		at.AuthStyle = oauth2.AuthStyleInParams
	}
	cfg := oauth2.Config{ClientID: clientID, ClientSecret: secret, RedirectURL: c.Redirect, Endpoint: at}
	token, err := cfg.Exchange(oidc.ClientContext(ctx, s.cacheFor(i).client), c.Code, oauth2.VerifierOption(c.Verifier))
	var refused *oauth2.RetrieveError
	switch {
	case errors.As(err, &refused) && refused.ErrorCode == "invalid_client":
		return "", &UnreachableError{
			Issuer: i.URL, Err: errors.New("it refuses the client ID or secret; `pier provider add oidc … --replace` sets them"),
		}
	case errors.As(err, &refused) && refused.Response.StatusCode/100 == 4:
		return "", rejected("its issuer refuses the code of this login (%.80q); begin again", refused.ErrorCode)
	case errors.As(err, &refused):
		return "", &UnreachableError{
			Issuer: i.URL, Err: errors.New("it answers the authorization code with " + refused.Response.Status),
		}
	case err != nil:
		return "", &UnreachableError{Issuer: i.URL, Err: err}
	}
	text, _ := token.Extra("id_token").(string)
	if text == "" {
		return "", rejected("the issuer's answer has no ID token; check the provider's scopes")
	}
	return text, nil
}

// Issuer identifies an issuer of ID tokens and says how to reach it.
type Issuer struct {
	URL string // exactly as in the tokens' iss claim
	// CA is the PEM certificate of the issuer's CA. Empty means the system's CAs.
	CA string
	// Keys is a key set (RFC 7517). If it is set, it replaces the issuer's own, and the issuer is never contacted.
	Keys string
	// Insecure allows HTTP, which lets anyone between the issuer and the node forge tokens.
	Insecure bool
}

// Validate returns all faults of the settings at once.
func (i Issuer) Validate() error {
	var faults []error
	u, err := url.Parse(i.URL)
	switch {
	case err != nil || len(i.URL) > maxURL || u.Host == "" || u.Opaque != "" || u.User != nil || u.RawQuery != "" ||
		u.Fragment != "" || u.Scheme != "https" && u.Scheme != "http":
		faults = append(faults, fmt.Errorf("issuer %.80q: want a URL such as https://gitlab.example, without a query", i.URL))
	case !i.mayReach(i.URL):
		faults = append(faults,
			fmt.Errorf("issuer %s: without TLS others can forge tokens; use https, or set --insecure-http", i.URL))
	}
	if i.Keys != "" {
		faults = append(faults, checkKeys(i.Keys))
	}
	_, err = rootsOf(i.CA)
	return errors.Join(append(faults, err)...)
}

// checkKeys returns an error unless a key set has a usable key. It refuses secret keys, since the rule is listed.
func checkKeys(text string) error {
	var set struct{ Keys []struct{ D, K string } } // the secret parts of asymmetric and symmetric keys
	_, err := parseKeys(strings.NewReader(text))
	if err = cmp.Or(err, json.Unmarshal([]byte(text), &set)); err != nil {
		return fmt.Errorf("--keys: %w; want a key set such as `kubectl get --raw /openid/v1/jwks` prints", err)
	}
	for _, k := range set.Keys {
		if k.D != "" || k.K != "" {
			return errors.New("--keys: the key set has a secret key; give only public keys")
		}
	}
	return nil
}

// mayReach reports whether a node may contact the URL: by HTTPS, on its own machine, or if Insecure is set.
func (i Issuer) mayReach(address string) bool {
	u, err := url.Parse(address)
	if err != nil || u.Host == "" {
		return false
	}
	ip := net.ParseIP(u.Hostname())
	local := u.Hostname() == "localhost" || ip != nil && ip.IsLoopback()
	return u.Scheme == "https" || u.Scheme == "http" && (local || i.Insecure)
}

const maxCachedIssuers = 256 // cached issuers

// Issuers verifies ID tokens and caches the keys of their issuers. It is safe for concurrent use.
type Issuers struct {
	// Dial connects to issuers; nil uses the machine's network. Set it before the first use.
	Dial DialFunc
	now  func() time.Time

	mu    sync.Mutex
	known map[Issuer]*issuerCache
}

// NewIssuers returns an empty cache.
func NewIssuers(now func() time.Time) *Issuers {
	return &Issuers{now: now, known: make(map[Issuer]*issuerCache)}
}

// cacheFor returns the cache entry of a configured issuer.
func (s *Issuers) cacheFor(i Issuer) *issuerCache {
	s.mu.Lock()
	defer s.mu.Unlock()
	p, ok := s.known[i]
	if !ok {
		if len(s.known) >= maxCachedIssuers {
			clear(s.known) // issuers in use are asked again with their next token
		}
		p = &issuerCache{issuer: i, now: s.now, client: i.client(s.Dial)}
		s.known[i] = p
	}
	return p
}

// Reach returns an *UnreachableError if the issuer can't be reached. Within minRefreshInterval, it reuses the last result.
func (s *Issuers) Reach(ctx context.Context, i Issuer) error { return s.cacheFor(i).refresh(ctx) }
