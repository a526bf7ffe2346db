package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"oras.land/oras-go/v2/registry"
	"oras.land/oras-go/v2/registry/remote/auth"
	"oras.land/oras-go/v2/registry/remote/errcode"

	"pier/internal/egress"
)

const (
	// LongTimeout replaces Config.Timeout for blob downloads and for background requests.
	LongTimeout = 30 * time.Second
	// totalTimeout bounds the time to read a whole manifest, or all pages of a list.
	totalTimeout = 2 * time.Minute
	// maxFetches is how many manifests and lists a Client reads at a time.
	maxFetches = 16
)

// Config says how to reach a registry.
type Config struct {
	// Name appears in errors. If it has a path, the Client's repository names are relative to that path.
	Name Name
	// URL is the registry's scheme and host.
	URL string
	// User and Password are empty for anonymous access.
	User, Password string
	// CA holds PEM certificates to trust in addition to the system's.
	CA string
	// Network is the kind of network that the registry is in. Redirects to a more private network are refused.
	Network egress.Network
	// Timeout is how long the registry may stay silent before or during a response.
	Timeout time.Duration
	// Version is Pier's version, for the User-Agent header.
	Version string
	// Dial opens connections. If it is nil, the machine's network is used.
	Dial egress.DialFunc
}

// Client reads from one registry. It is safe for concurrent use.
//
// Its methods return ErrNotFound if the registry responds with 404, the context's error if the context ends, and an
// *Error for any other failure.
type Client struct {
	cfg       Config
	health    *Health
	transport *http.Transport
	http      *auth.Client
	fetches   chan struct{} // semaphore for the manifests and lists that are being read
}

// New returns a client that records the registry's state in health, which several clients may share. It opens no
// connection.
func New(cfg Config, health *Health) *Client {
	c := &Client{
		cfg:       cfg,
		health:    health,
		transport: egress.NewTransport(cfg.Network, cfg.CA, cfg.Dial),
		fetches:   make(chan struct{}, maxFetches),
	}

	timed := timedTransport{next: c.transport, timeout: cfg.Timeout, health: health}
	c.http = &auth.Client{
		Client:               &http.Client{Transport: timed},
		Cache:                auth.NewCache(),
		ClientID:             "pier-mirror",
		Header:               http.Header{"User-Agent": {"pier/" + cfg.Version}},
		BlockedRealmPrefixes: []netip.Prefix{}, // The transport already checks the address of every request.
	}

	if cfg.User != "" {
		c.http.Credential = auth.StaticCredential(c.host(), auth.Credential{Username: cfg.User, Password: cfg.Password})
	}
	return c
}

// CloseIdleConnections closes the connections that no request is using. The client remains usable.
func (c *Client) CloseIdleConnections() {
	c.transport.CloseIdleConnections()
}

type backgroundKey struct{}

// InBackground returns a context for requests that no pull is waiting for. Such requests use LongTimeout, and they
// neither start nor observe a backoff, unless the registry responds with 429.
func InBackground(ctx context.Context) context.Context {
	return context.WithValue(ctx, backgroundKey{}, true)
}

// IsBackground reports whether ctx is derived from a result of InBackground.
func IsBackground(ctx context.Context) bool {
	return ctx.Value(backgroundKey{}) != nil
}

// Ping checks that the registry responds and accepts the credentials, even during a backoff. Success ends all backoffs.
// Every failure is returned as an *Error.
func (c *Client) Ping(ctx context.Context) error {
	if err := c.ping(ctx); err != nil {
		failure := &Error{Upstream: string(c.cfg.Name), Status: statusOf(err), Reason: Describe(err), Outage: true}
		c.health.recordOutage(Manifests, failure, true)
		return failure
	}

	c.health.ResetBackoff()
	c.health.recordSuccess(Manifests)
	return nil
}

// ping requests /v2/ without recording the result.
func (c *Client) ping(ctx context.Context) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.cfg.URL+"/v2/", nil)
	if err != nil {
		return err
	}

	resp, err := c.http.Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()

	// Some registries refuse an anonymous token for /v2/, although they accept it for public repositories.
	sentAnonymousToken := c.cfg.User == "" && strings.HasPrefix(resp.Request.Header.Get("Authorization"), "Bearer ")
	if sentAnonymousToken && resp.StatusCode == http.StatusUnauthorized {
		return nil
	}

	if resp.StatusCode != http.StatusOK {
		return &errcode.ErrorResponse{URL: req.URL, StatusCode: resp.StatusCode}
	}
	return nil
}

func (c *Client) host() string {
	_, host, _ := strings.Cut(c.cfg.URL, "://")
	return host
}

func (c *Client) usesPlainHTTP() bool {
	return strings.HasPrefix(c.cfg.URL, "http://")
}

func (c *Client) reference(repo string) registry.Reference {
	return registry.Reference{Registry: c.host(), Repository: c.cfg.Name.Absolute(repo)}
}

// send requests a manifest or a blob, and returns the response if its status is 200 or 206. We don't use the methods of
// oras-go for this, because they can't start at an offset, and require headers that some registries omit.
func (c *Client) send(ctx context.Context, method, repo, path string, header http.Header) (*http.Response, error) {
	ref := c.reference(repo)
	ctx = auth.AppendRepositoryScope(ctx, ref, auth.ActionPull)

	req, err := http.NewRequestWithContext(ctx, method, c.cfg.URL+"/v2/"+ref.Repository+path, nil)
	if err != nil {
		return nil, err
	}
	req.Header = header

	resp, err := c.http.Do(req)
	if err != nil {
		return nil, err
	}

	if resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusPartialContent {
		_, _ = io.CopyN(io.Discard, resp.Body, 4<<10) // Drain the body, so that the connection can be reused.
		_ = resp.Body.Close()
		return nil, &errcode.ErrorResponse{URL: req.URL, StatusCode: resp.StatusCode}
	}
	return resp, nil
}

// fetch is like do, for requests with large responses. It limits how many of them run at a time, to bound memory use.
func (c *Client) fetch(ctx context.Context, kind Kind, request func(context.Context) error) error {
	select {
	case c.fetches <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-c.fetches }()

	return c.do(ctx, kind, request)
}

// do runs request within totalTimeout and classifies its error. During a backoff, it returns the failure that caused
// the backoff instead.
func (c *Client) do(ctx context.Context, kind Kind, request func(context.Context) error) error {
	if err := c.health.checkBackoff(kind, IsBackground(ctx)); err != nil {
		return err
	}

	bounded, cancel := context.WithTimeoutCause(ctx, totalTimeout, invalidContent("the registry's response doesn't end"))
	defer cancel()

	err := request(bounded)
	if err != nil && ctx.Err() == nil {
		err = cmp.Or(context.Cause(bounded), err)
	}

	// oras-go silently stops reading at its size limit, so an oversized list looks truncated.
	if kind == Lists && errors.Is(err, io.ErrUnexpectedEOF) {
		err = invalidContent(fmt.Sprintf("the registry's list is truncated, or larger than %d MiB", maxListBytes>>20))
	}

	return c.classify(ctx, kind, err)
}

// classify records the result of a request in the Health, and converts its error to ErrNotFound or an *Error.
func (c *Client) classify(ctx context.Context, kind Kind, err error) error {
	if err == nil {
		c.health.recordSuccess(kind)
		return nil
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}

	status := statusOf(err)
	if status == http.StatusNotFound {
		c.health.recordSuccess(kind)
		return ErrNotFound
	}

	failure := &Error{Upstream: string(c.cfg.Name), Status: status, Reason: Describe(err), RetryAfter: DefaultBackoff}

	// Docker Hub responds with 401 for a repository that doesn't exist. One client's typo must not stop other pulls.
	refused := status == http.StatusUnauthorized || status == http.StatusForbidden
	if refused && c.ping(ctx) == nil {
		failure.Reason += ": the repository doesn't exist, or needs other credentials"
		return failure
	}

	if _, invalid := errors.AsType[invalidContent](err); invalid {
		return failure
	}

	_, unreachable := errors.AsType[*url.Error](err)
	if refused || unreachable || failure.IsRateLimit() || status >= http.StatusInternalServerError {
		failure.Outage = true
		c.health.recordOutage(kind, failure, IsBackground(ctx))
	}
	return failure
}
