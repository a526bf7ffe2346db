package sso

import (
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
	"golang.org/x/sync/singleflight"

	"pier/internal/egress"
	"pier/internal/model"
	"pier/internal/pattern"
	"pier/internal/textfile"
)

const (
	// issuerTimeout limits how long it may take to fetch an issuer's keys, or to redeem an authorization code.
	issuerTimeout = 5 * time.Second
	// minRefreshInterval is the minimum time between two attempts to fetch an issuer's keys.
	minRefreshInterval = 10 * time.Second
	// maxRefreshWaiters is how many logins may wait for one issuer at a time. Further logins don't wait.
	maxRefreshWaiters = 128
	// staleKeysWait is how long a login waits for fresh keys when it can fall back on the cached keys.
	staleKeysWait = time.Second
	// keyRefreshAge is the age at which cached keys are fetched again, so that revoked keys stop being accepted.
	keyRefreshAge = time.Hour
	// maxKeyAge is how long cached keys stay valid while the issuer is unreachable.
	maxKeyAge = 24 * time.Hour

	// maxIssuerResponse is the maximum size of a response body from an issuer, in bytes.
	maxIssuerResponse = 1 << 20
	// maxKeys is the maximum number of keys that are cached for one issuer.
	maxKeys = 100
)

// discoveryDocument holds the fields that Pier uses from an issuer's OpenID Connect discovery document.
type discoveryDocument struct {
	Authorization string                    `json:"authorization_endpoint"`
	Token         string                    `json:"token_endpoint"`
	Device        string                    `json:"device_authorization_endpoint"`
	Scopes        []string                  `json:"scopes_supported"`
	UserInfo      string                    `json:"userinfo_endpoint"`
	Keys          string                    `json:"jwks_uri"`
	Algorithms    []jose.SignatureAlgorithm `json:"id_token_signing_alg_values_supported"`
}

// issuerCache holds an issuer's discovery document and keys. It refreshes them on demand, at a limited rate.
type issuerCache struct {
	issuer    Issuer
	now       func() time.Time
	client    *http.Client
	refreshes singleflight.Group
	// waiting counts the logins that are waiting for a refresh. The count is limited so that a slow issuer can't keep
	// the node from serving other requests.
	waiting atomic.Int64
	// authStyles maps client IDs to the oauth2.AuthStyle that the token endpoint has last accepted.
	authStyles sync.Map

	mu   sync.Mutex
	doc  discoveryDocument
	keys []jose.JSONWebKey
	// fetchedAt is when doc and keys were fetched. It is zero until a refresh has succeeded.
	fetchedAt time.Time
	// lastAttempt is when the most recent refresh finished, and lastErr is its result.
	lastAttempt time.Time
	lastErr     error
}

// DialFunc opens a connection, like net.Dialer.DialContext.
type DialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// client returns an HTTP client for the issuer. The client doesn't follow redirects or keep idle connections.
func (i Issuer) client(dial DialFunc) *http.Client {
	roots, _ := rootsOf(i.CA) // Validate has already checked the CA.
	transport := &http.Transport{
		Proxy:                  http.ProxyFromEnvironment,
		OnProxyConnectResponse: egress.ExplainProxyRefusal,
		ForceAttemptHTTP2:      true,
		DisableKeepAlives:      true,
		MaxResponseHeaderBytes: 64 << 10,
		TLSClientConfig:        &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: roots},
		DialContext:            dial,
	}

	return &http.Client{
		Transport: limitedTransport{issuer: i, next: transport},
		Timeout:   issuerTimeout,
		CheckRedirect: func(r *http.Request, _ []*http.Request) error {
			return fmt.Errorf("the issuer redirects to %s; configure that address instead", r.URL.Host)
		},
	}
}

// limitedTransport limits the size of response bodies, and refuses the unencrypted URLs that Issuer.mayReach rejects.
type limitedTransport struct {
	issuer Issuer
	next   http.RoundTripper
}

func (t limitedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if !t.issuer.mayReach(r.URL.String()) {
		return nil, fmt.Errorf("the issuer uses the address %s, which has no TLS", r.URL.Host)
	}

	// The discovery document can point to any host for the keys.
	allowed := egress.Hosts(strings.Fields(t.issuer.hosts))
	if t.issuer.namespace != "" && !allowed.Allows(r.URL.String()) {
		return nil, fmt.Errorf("the issuer uses the host %s, which `pier access limits` doesn't allow", r.URL.Host)
	}

	resp, err := t.next.RoundTrip(r)
	if err != nil {
		return nil, err
	}

	resp.Body = http.MaxBytesReader(nil, resp.Body, maxIssuerResponse)
	return resp, nil
}

// ensureFresh refreshes the cache if it is empty or too old, and returns the issuer's signature algorithms.
func (c *issuerCache) ensureFresh(ctx context.Context) ([]jose.SignatureAlgorithm, error) {
	c.mu.Lock()
	age := c.now().Sub(c.fetchedAt)
	c.mu.Unlock()

	switch {
	case age >= maxKeyAge:
		if err := c.refresh(ctx); err != nil {
			return nil, err
		}
	case age >= keyRefreshAge:
		// The cached keys are still valid, so the login can proceed even if the refresh is slow or fails.
		briefCtx, cancel := context.WithTimeout(ctx, staleKeysWait)
		_ = c.refresh(briefCtx)
		cancel()
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	return c.doc.Algorithms, nil
}

// refresh fetches the issuer's discovery document and keys. Concurrent callers share one fetch. If the previous fetch
// finished less than minRefreshInterval ago, refresh returns the result of that fetch instead.
func (c *issuerCache) refresh(ctx context.Context) error {
	if recent, err := c.recentResult(); recent {
		return err
	}

	waiting := c.waiting.Add(1)
	defer c.waiting.Add(-1)
	if waiting > maxRefreshWaiters {
		return c.issuer.unreachable(fmt.Errorf("%d logins are already waiting for this issuer", maxRefreshWaiters))
	}

	done := c.refreshes.DoChan("", func() (any, error) {
		// Another refresh may have finished since the check above.
		if recent, err := c.recentResult(); recent {
			return nil, err
		}

		// Other callers share this fetch, so it must continue even if the first caller cancels.
		return nil, c.fetchAndStore(context.WithoutCancel(ctx))
	})

	select {
	case result := <-done:
		return result.Err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// fetchAndStore performs one refresh and records its result. If the fetch fails, the cached keys stay in place.
func (c *issuerCache) fetchAndStore(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, issuerTimeout)
	defer cancel()

	doc, keys, err := c.fetch(oidc.ClientContext(ctx, c.client))

	c.mu.Lock()
	defer c.mu.Unlock()

	c.lastAttempt = c.now()
	if err != nil {
		c.lastErr = c.issuer.unreachable(err)
		return c.lastErr
	}

	c.lastErr = nil
	c.doc = doc
	c.keys = keys
	c.fetchedAt = c.lastAttempt
	return nil
}

// recentResult reports whether the last refresh finished less than minRefreshInterval ago, and returns its error.
func (c *issuerCache) recentResult() (recent bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	recent = !c.lastAttempt.IsZero() && c.now().Sub(c.lastAttempt) < minRefreshInterval
	return recent, c.lastErr
}

// fetch downloads the issuer's discovery document and keys. If the keys are part of the settings, it sends no request.
func (c *issuerCache) fetch(ctx context.Context) (discoveryDocument, []jose.JSONWebKey, error) {
	if c.issuer.Keys != "" {
		keys, err := parseKeys(strings.NewReader(c.issuer.Keys))
		return discoveryDocument{Algorithms: asymmetric}, keys, err
	}

	doc, err := c.discover(ctx)
	if err != nil {
		return discoveryDocument{}, nil, err
	}

	keys, err := c.fetchKeys(ctx, doc.Keys)
	return doc, keys, err
}

// discover downloads the issuer's discovery document, and removes the signature algorithms that Pier doesn't accept.
func (c *issuerCache) discover(ctx context.Context) (discoveryDocument, error) {
	provider, err := oidc.NewProvider(ctx, c.issuer.URL)
	if err != nil {
		return discoveryDocument{}, err
	}

	var doc discoveryDocument
	if err := provider.Claims(&doc); err != nil {
		return discoveryDocument{}, err
	}

	doc.Algorithms = slices.DeleteFunc(doc.Algorithms, func(a jose.SignatureAlgorithm) bool {
		return !slices.Contains(asymmetric, a)
	})
	if len(doc.Algorithms) == 0 {
		doc.Algorithms = []jose.SignatureAlgorithm{jose.RS256} // RS256 is the default in OpenID Connect.
	}

	return doc, nil
}

func (c *issuerCache) fetchKeys(ctx context.Context, keysURL string) ([]jose.JSONWebKey, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, keysURL, nil)
	if err != nil {
		return nil, err
	}

	resp, err := c.client.Do(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()

	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("fetch the issuer's keys: %s", resp.Status)
	}

	return parseKeys(resp.Body)
}

// parseKeys parses a JSON Web Key Set, and returns the public keys in it that can verify signatures.
func parseKeys(r io.Reader) ([]jose.JSONWebKey, error) {
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.NewDecoder(textfile.NewReader(r)).Decode(&set); err != nil {
		return nil, fmt.Errorf("parse the key set: %w", err)
	}

	var keys []jose.JSONWebKey
	for _, raw := range set.Keys {
		var key jose.JSONWebKey
		if err := key.UnmarshalJSON(raw); err != nil {
			continue
		}

		forSigning := key.Use == "" || key.Use == "sig"
		if key.Valid() && key.IsPublic() && forSigning && len(keys) < maxKeys {
			keys = append(keys, key)
		}
	}

	if len(keys) == 0 {
		return nil, errors.New("the key set has no public key that can verify ID tokens")
	}

	return keys, nil
}

// candidateKeys returns the cached keys that are compatible with the key ID and algorithm in a token's header.
func (c *issuerCache) candidateKeys(header jose.Header) []jose.JSONWebKey {
	c.mu.Lock()
	defer c.mu.Unlock()

	var candidates []jose.JSONWebKey
	for _, key := range c.keys {
		idMatches := header.KeyID == "" || header.KeyID == key.KeyID
		algorithmMatches := key.Algorithm == "" || key.Algorithm == header.Algorithm
		if idMatches && algorithmMatches {
			candidates = append(candidates, key)
		}
	}

	return candidates
}

// verify checks a token's signature and returns its payload.
func (c *issuerCache) verify(ctx context.Context, token string) ([]byte, error) {
	algorithms, err := c.ensureFresh(ctx)
	if err != nil {
		return nil, err
	}

	signed, err := jose.ParseSignedCompact(token, algorithms)
	if _, ok := errors.AsType[*jose.ErrUnexpectedSignatureAlgorithm](err); ok {
		return nil, rejected("the signature algorithm is not one that the issuer announces: %v", algorithms)
	}
	if err != nil {
		return nil, rejected("the token is malformed")
	}

	header := signed.Signatures[0].Header
	candidates := c.candidateKeys(header)
	if payload, ok := verifyWithAny(signed, candidates); ok {
		return payload, nil
	}

	// If the token's key ID is missing or unknown, the issuer may have rotated its keys since they were cached.
	if header.KeyID == "" || len(candidates) == 0 {
		if err := c.refresh(ctx); err != nil {
			return nil, err
		}

		if payload, ok := verifyWithAny(signed, c.candidateKeys(header)); ok {
			return payload, nil
		}
	}

	return nil, &RejectedError{
		Reason:       fmt.Sprintf("no key of %s matches the token's signature", c.issuer.URL),
		BlamesIssuer: len(c.candidateKeys(header)) == 0,
	}
}

// verifyWithAny returns the token's payload if any of the keys verifies its signature.
func verifyWithAny(signed *jose.JSONWebSignature, keys []jose.JSONWebKey) ([]byte, bool) {
	for _, key := range keys {
		if payload, err := signed.Verify(&key); err == nil {
			return payload, true
		}
	}

	return nil, false
}

// Issuer identifies an issuer of ID tokens and says how to reach it.
type Issuer struct {
	// URL must match the iss claim of the tokens exactly.
	URL string
	// CA holds the PEM-encoded CA certificates to trust for the issuer. If it is empty, the system's CAs are used.
	CA string
	// Keys is an optional JSON Web Key Set (RFC 7517). If it is set, tokens are verified with these keys, and the
	// issuer is never contacted.
	Keys string
	// Insecure allows plain HTTP, which lets anyone between the issuer and the node forge tokens.
	Insecure bool

	// namespace is the top-level namespace of the trust rule that names the issuer, if any. The node then contacts only
	// the egress.Hosts in hosts, which are separated by spaces so that an Issuer can be a map key.
	namespace pattern.Namespace
	hosts     string
}

// Validate checks the settings without contacting the issuer. The error lists every problem that it finds.
func (i Issuer) Validate() error {
	var errs []error
	switch {
	case !isIssuerURL(i.URL) && strings.Contains(i.URL, "@"):
		errs = append(errs, model.Blame("issuer", errCredentialsInURL))
	case !isIssuerURL(i.URL):
		errs = append(errs,
			model.Blamef("issuer",
				fmt.Errorf("issuer %.80q: want a URL such as https://gitlab.example, without a query", i.URL),
				"want a URL such as https://gitlab.example, without a query"))
	case !i.mayReach(i.URL):
		errs = append(errs,
			model.Blamef("issuer",
				fmt.Errorf("issuer %s: without TLS others can forge tokens; use https, or set --insecure-http", i.URL),
				"without TLS others can forge tokens; use https"))
	}

	if i.Keys != "" {
		errs = append(errs, model.Blamef("keys", checkKeys(i.Keys),
			"want a JSON key set that has only public keys"))
	}
	if _, err := rootsOf(i.CA); err != nil {
		errs = append(errs, model.Blamef("ca", err, "want certificates in PEM format"))
	}

	return errors.Join(errs...)
}

// isIssuerURL reports whether address is an HTTP or HTTPS URL that consists only of a host and an optional path.
func isIssuerURL(address string) bool {
	u, err := url.Parse(address)
	if err != nil || len(address) > maxURL {
		return false
	}

	isHTTP := u.Scheme == "https" || u.Scheme == "http"
	hasExtras := u.Opaque != "" || u.User != nil || u.RawQuery != "" || u.Fragment != ""
	return isHTTP && u.Host != "" && !hasExtras
}

// checkKeys returns an error unless a key set contains a usable public key. It rejects a set that contains private
// keys, because listing the trust rules would reveal them.
func checkKeys(text string) error {
	const malformed = "--keys: %w; want a key set such as the output of `kubectl get --raw /openid/v1/jwks`"

	if _, err := parseKeys(strings.NewReader(text)); err != nil {
		return fmt.Errorf(malformed, err)
	}

	// In a JSON Web Key, "d" is the private part of an asymmetric key, and "k" is the value of a symmetric key.
	var set struct{ Keys []struct{ D, K string } }
	if err := json.Unmarshal([]byte(textfile.Trim(text)), &set); err != nil {
		return fmt.Errorf(malformed, err)
	}

	for _, key := range set.Keys {
		if key.D != "" || key.K != "" {
			return errors.New("--keys: the key set has a secret key; give only public keys")
		}
	}

	return nil
}

// mayReach reports whether a node may contact the URL. HTTPS is always allowed. Plain HTTP is allowed only for loopback
// addresses, or if Insecure is set.
func (i Issuer) mayReach(address string) bool {
	u, err := url.Parse(address)
	if err != nil || u.Host == "" {
		return false
	}

	if u.Scheme == "https" {
		return true
	}

	isLoopback := u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback()
	return u.Scheme == "http" && (isLoopback || i.Insecure)
}

func (i Issuer) unreachable(cause error) error {
	return &UnreachableError{Issuer: i.URL, Err: cause}
}

const maxCachedIssuers = 256

// Issuers verifies ID tokens and caches the keys of their issuers. It is safe for concurrent use.
type Issuers struct {
	// Dial connects to issuers. If it is nil, a default net.Dialer is used. Set it before calling any method.
	Dial DialFunc
	now  func() time.Time

	mu sync.Mutex
	// known has separate caches for each namespace, so that owners can't evict the keys that others depend on.
	known map[pattern.Namespace]map[Issuer]*issuerCache
}

// NewIssuers returns a token verifier with an empty key cache. It uses now to decide when tokens and keys expire.
func NewIssuers(now func() time.Time) *Issuers {
	return &Issuers{now: now, known: make(map[pattern.Namespace]map[Issuer]*issuerCache)}
}

// cacheFor returns the key cache of a configured issuer, creating it on first use.
func (s *Issuers) cacheFor(issuer Issuer) *issuerCache {
	s.mu.Lock()
	defer s.mu.Unlock()

	known := s.known[issuer.namespace]
	if cache, ok := known[issuer]; ok {
		return cache
	}

	if known == nil || len(known) >= maxCachedIssuers {
		// The keys of issuers that are still in use are fetched again when their next token arrives.
		known = make(map[Issuer]*issuerCache)
		s.known[issuer.namespace] = known
	}

	cache := &issuerCache{issuer: issuer, now: s.now, client: issuer.client(s.Dial)}
	known[issuer] = cache
	return cache
}

// Reach checks that the issuer's keys can be fetched, and returns an *UnreachableError if they can't. If the issuer was
// contacted in the last few seconds, Reach returns the result of that attempt.
func (s *Issuers) Reach(ctx context.Context, issuer Issuer) error {
	return s.cacheFor(issuer).refresh(ctx)
}
