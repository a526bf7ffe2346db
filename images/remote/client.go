package remote

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	"golang.org/x/sync/singleflight"
	"oras.land/oras-go/v2/registry"
	"oras.land/oras-go/v2/registry/remote/auth"
	"oras.land/oras-go/v2/registry/remote/errcode"

	"pier/internal/cache"
	"pier/internal/egress"
	"pier/internal/lockout"
	"pier/internal/timing"
)

const (
	// LongTimeout is how long a registry may stay silent before or during its response to a GET request.
	LongTimeout = 30 * time.Second
	// headTimeout is how long Pier waits for the response to a HEAD request before it tries GET.
	headTimeout = 10 * time.Second
	// totalTimeout bounds the time to read a whole manifest, or all pages of a list.
	totalTimeout = 2 * time.Minute
	// maxFetches is how many manifests, and how many lists, a Client reads at a time.
	maxFetches = 16
	// maxErrorBody is how many bytes of an error response are read.
	maxErrorBody = 4 << 10
)

// Config says how to reach a registry.
type Config struct {
	// Name appears in errors. If it has a path, the Client's repository names are relative to that path.
	Name Name
	// URL is the registry's scheme and host, followed by a path if its /v2 API isn't at the root.
	URL string
	// User and Password are empty for anonymous access.
	User, Password string
	// OwnAccount is set if only the owner of the credentials sees the errors. They then include what the registry says
	// about the account, and not only what it says about the content.
	OwnAccount bool
	// Helpers supplies the credentials if User is empty.
	Helpers Helpers
	// Refusals remembers refused credentials for several clients. If it is nil, the client keeps its own record.
	Refusals *lockout.Guard
	// CA holds PEM certificates to trust in addition to the system's.
	CA string
	// Network is the kind of network that the registry is in. Redirects to a more private network are refused.
	Network egress.Network
	// Unresolved is set by Locate if the DNS lookup failed, so that Network is only assumed to be public.
	Unresolved bool
	// Timeout is how long the registry may stay silent when Pier only tests whether it works.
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
	base      url.URL // Config.URL, without /v2 at its end
	health    *Health
	helper    *Helper // nil unless the credentials come from a helper
	transport *http.Transport
	tokens    tokenStore
	probes    singleflight.Group
	// account is the client whose Public method has returned this one, and nil for any other client.
	account *Client
	// limitedUntil is the Unix time until which the registry refuses the requests of such a client for manifests.
	limitedUntil atomic.Int64

	manifestReads, listReads *semaphore.Weighted
	// loginWorks is set if the registry has accepted the credentials, and hasn't refused them since.
	loginWorks atomic.Bool
	// headWorks is set unless the latest HEAD request for a manifest met an outage or a rate limit.
	headWorks atomic.Bool
	// headFinds is set once a HEAD request has found a manifest.
	headFinds atomic.Bool
	// skipBlobHeadUntil is the Unix time until which blobs are looked up with GET, because HEAD has proved useless.
	skipBlobHeadUntil atomic.Int64
	// listedReferrers holds the time of the latest list from the referrers API, by repository.
	listedReferrers cache.LRU[string, time.Time]
}

// New returns a client that records the registry's state in health, which several clients may share. It opens no
// connection.
func New(cfg Config, health *Health) *Client {
	cfg.Refusals = cmp.Or(cfg.Refusals, &lockout.Guard{})

	c := &Client{
		cfg:           cfg,
		health:        health,
		transport:     egress.NewTransport(cfg.Network, cfg.CA, cfg.Dial),
		tokens:        tokenStore{tokens: cache.NewSized[string, token](maxTokenBytes)},
		manifestReads: semaphore.NewWeighted(maxFetches),
		listReads:     semaphore.NewWeighted(maxFetches),

		listedReferrers: cache.New[string, time.Time](maxReferrersAPIs),
	}

	// With an invalid URL, which Locate refuses, every request fails.
	if base, err := url.Parse(strings.TrimSuffix(cfg.URL, "/v2")); err == nil {
		c.base = *base
	}
	if cfg.User == "" {
		c.helper = cfg.Helpers.For(cfg.URL)
	}
	return c
}

// HasCredentials reports whether the client logs in, with a password or through a credential helper.
func (c *Client) HasCredentials() bool {
	return !c.isAnonymous()
}

// CloseIdleConnections closes the connections that no request is using. The client remains usable.
func (c *Client) CloseIdleConnections() {
	c.transport.CloseIdleConnections()
}

type backgroundKey struct{}

// InBackground returns a context for requests that no pull is waiting for. Such requests neither start nor observe a
// backoff, unless the registry responds with 429.
func InBackground(ctx context.Context) context.Context {
	return context.WithValue(ctx, backgroundKey{}, true)
}

// IsBackground reports whether ctx is derived from a result of InBackground.
func IsBackground(ctx context.Context) bool {
	return ctx.Value(backgroundKey{}) != nil
}

// WithTimeout returns a context in which the registry may stay silent only for the given time instead of LongTimeout.
// It is for callers that have something else to serve.
func WithTimeout(ctx context.Context, timeout time.Duration) context.Context {
	ctx, _ = withTrace(ctx, timeout)
	return ctx
}

func (c *Client) isAnonymous() bool {
	return c.cfg.User == "" && c.helper == nil
}

func (c *Client) usesPlainHTTP() bool {
	return strings.HasPrefix(c.cfg.URL, "http://")
}

func (c *Client) reference(repo string) registry.Reference {
	return registry.Reference{Registry: c.base.Host, Repository: c.cfg.Name.Absolute(repo)}
}

// send requests a manifest or a blob, and returns the response if its status is 200 or 206. We don't use the methods of
// oras-go for this, because they can't start at an offset, and require headers that some registries omit.
func (c *Client) send(ctx context.Context, method, repo, path string, header http.Header) (*http.Response, error) {
	ref := c.reference(repo)
	ctx = auth.AppendRepositoryScope(ctx, ref, auth.ActionPull)

	return c.request(ctx, method, ref.Repository+path, header)
}

// request is like send, for any path below /v2/.
func (c *Client) request(ctx context.Context, method, path string, header http.Header) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, c.base.String()+"/v2/"+path, nil)
	if err != nil {
		return nil, err
	}
	req.Header = header

	resp, err := c.authorize(req)
	if err != nil {
		return nil, err
	}

	if resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusPartialContent {
		discard(resp)
		return nil, &errcode.ErrorResponse{URL: req.URL, StatusCode: resp.StatusCode}
	}
	return resp, nil
}

// discard closes a response. It drains a short body first, so that the connection can be reused.
func discard(resp *http.Response) {
	_, _ = io.CopyN(io.Discard, resp.Body, maxErrorBody)
	_ = resp.Body.Close()
}

// do runs request within totalTimeout and classifies its error. During a backoff, it returns the failure that caused
// the backoff instead.
func (c *Client) do(ctx context.Context, s scope, request func(context.Context) error) error {
	defer timing.Track(ctx, timing.Upstream)()

	if err := c.health.checkBackoff(s, IsBackground(ctx)); err != nil {
		return err
	}

	ctx, _ = withTrace(ctx, traceOf(ctx).timeout)
	return c.classify(ctx, s, withinTotalTimeout(ctx, request))
}

func withinTotalTimeout(ctx context.Context, request func(context.Context) error) error {
	bounded, cancel := context.WithTimeoutCause(ctx, totalTimeout, invalidContent("the registry's response doesn't end"))
	defer cancel()

	if err := request(bounded); err != nil {
		return cmp.Or(context.Cause(bounded), err)
	}
	return nil
}
