package proxy

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"
)

// Config configures a proxy. Only Backends is required.
type Config struct {
	// Backends are the base URLs of the nodes, such as http://127.0.0.1:5001.
	Backends []string
	// Retry is how long a request is retried on other nodes after a 503. Other errors aren't retried. Zero disables
	// retries.
	Retry time.Duration
	// Pause is the time between two attempts. The default is 100 ms.
	Pause time.Duration
	// Spool is how many bytes of a request body are buffered for retries. The default is 16 MiB. A request with a longer
	// body isn't retried.
	Spool int64
	// Roots are the CAs that HTTPS backends are verified against. The default is the system's CAs.
	Roots *x509.CertPool
	// Seed makes the choice of nodes reproducible. Zero selects a random seed.
	Seed uint64
}

// Validate returns an error that lists every invalid setting, or nil if the configuration is valid.
func (c Config) Validate() error {
	var errs []error
	if len(c.Backends) == 0 {
		errs = append(errs, errors.New("proxy: no backends"))
	}

	for _, backend := range c.Backends {
		u, err := url.Parse(backend)
		if err != nil || u.Scheme == "" || u.Host == "" {
			errs = append(errs, fmt.Errorf("proxy: backend %q is not an absolute URL", backend))
		}
	}

	if c.Retry < 0 || c.Pause < 0 || c.Spool < 0 {
		errs = append(errs, errors.New("proxy: Retry, Pause and Spool can't be negative"))
	}
	return errors.Join(errs...)
}

// Stats describes the traffic that a proxy has handled since it was created.
type Stats struct {
	// Requests counts the requests from clients, and Retries the additional attempts that they needed.
	Requests uint64
	Retries  uint64
	// Failed counts the requests that got no response from any node.
	Failed uint64
	// Backend counts the attempts that went to each backend, in the order of Config.Backends.
	Backend []uint64
	// Status counts the nodes' responses by status code.
	Status map[int]uint64

	// Slowest is the duration of the slowest request, including its retries. Slow is that request's method and path.
	Slowest time.Duration
	Slow    string
}

// Proxy is an http.Handler that forwards each request to a random backend. It is safe for concurrent use.
type Proxy struct {
	backends []*url.URL
	retry    time.Duration
	pause    time.Duration
	spool    int64
	reverse  *httputil.ReverseProxy

	// chunks is held for reading by each request that adds data to an open upload.
	chunks sync.RWMutex

	// mu guards the fields below. changed is broadcast whenever an attempt ends.
	mu      sync.Mutex
	changed *sync.Cond
	random  *rand.Rand
	stats   Stats
	// For each backend, inFlight counts the attempts in progress, and paused says whether Quiet keeps requests from it.
	inFlight []int
	paused   []bool
}

// New returns a proxy for the caller to serve. It fails if cfg is invalid.
func New(cfg Config) (*Proxy, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}

	seed := cmp.Or(cfg.Seed, rand.Uint64())
	p := &Proxy{
		retry:    cfg.Retry,
		pause:    cmp.Or(cfg.Pause, 100*time.Millisecond),
		spool:    cmp.Or(cfg.Spool, 16<<20),
		random:   rand.New(rand.NewPCG(seed, seed)),
		stats:    Stats{Backend: make([]uint64, len(cfg.Backends)), Status: make(map[int]uint64)},
		inFlight: make([]int, len(cfg.Backends)),
		paused:   make([]bool, len(cfg.Backends)),
	}
	p.changed = sync.NewCond(&p.mu)

	for _, backend := range cfg.Backends {
		u, err := url.Parse(backend)
		if err != nil {
			return nil, fmt.Errorf("proxy: backend %q: %w", backend, err)
		}
		p.backends = append(p.backends, u)
	}

	p.reverse = &httputil.ReverseProxy{
		// The backend is chosen in the transport, not in Rewrite, so that a retry can go to a different one.
		Rewrite:       func(*httputil.ProxyRequest) {},
		FlushInterval: -1,
		Transport:     &chooser{proxy: p, next: newTransport(cfg.Roots)},
		ErrorHandler:  p.fail,
	}
	return p, nil
}

func newTransport(roots *x509.CertPool) *http.Transport {
	return &http.Transport{
		DialContext:         (&net.Dialer{Timeout: 5 * time.Second}).DialContext,
		MaxIdleConnsPerHost: 64,
		DisableCompression:  true,
		TLSClientConfig:     &tls.Config{RootCAs: roots},
		// Idle connections to a killed node would break requests that can't be repeated, so close them early.
		IdleConnTimeout: time.Second,
	}
}

// ServeHTTP forwards the request to a random backend. It responds with 502 if that backend is unreachable.
func (p *Proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	p.stats.Requests++
	p.mu.Unlock()

	isChunk := r.Method != http.MethodPost && r.ContentLength != 0 && strings.Contains(r.URL.Path, "/blobs/uploads/")
	if isChunk {
		p.chunks.RLock()
		defer p.chunks.RUnlock()
	}

	request := r.Method + " " + r.URL.Path
	began := time.Now()
	p.reverse.ServeHTTP(w, r)

	p.mu.Lock()
	defer p.mu.Unlock()
	if took := time.Since(began); took > p.stats.Slowest {
		p.stats.Slowest = took
		p.stats.Slow = request
	}
}

// Stats returns a copy of the current statistics.
func (p *Proxy) Stats() Stats {
	p.mu.Lock()
	defer p.mu.Unlock()

	stats := p.stats
	stats.Backend = slices.Clone(stats.Backend)
	stats.Status = maps.Clone(stats.Status)
	return stats
}

// Quiet takes a backend out of rotation, waits for its requests to finish, calls f, and then puts the backend back.
// backend is an index into Config.Backends. Tests use Quiet to kill and restart a node without breaking a request that
// the proxy sent to it. Requests from other nodes may still be in progress.
func (p *Proxy) Quiet(backend int, f func()) {
	p.mu.Lock()
	p.paused[backend] = true
	for p.inFlight[backend] > 0 {
		p.changed.Wait()
	}
	p.mu.Unlock()

	defer func() {
		p.mu.Lock()
		p.paused[backend] = false
		p.mu.Unlock()
	}()
	f()
}

// BetweenChunks calls f at a moment when no request adds data to an open upload. All other requests go on meanwhile.
func (p *Proxy) BetweenChunks(f func()) {
	p.chunks.Lock()
	defer p.chunks.Unlock()

	f()
}

func (p *Proxy) fail(w http.ResponseWriter, r *http.Request, err error) {
	p.mu.Lock()
	p.stats.Failed++
	p.mu.Unlock()

	if r.Context().Err() == nil {
		http.Error(w, "proxy: "+err.Error(), http.StatusBadGateway)
	}
}

// begin chooses the backend for an attempt, and counts the attempt as in flight. previous is the backend of the
// request's last attempt, or -1 for its first. Paused backends and the previous one are avoided if possible.
func (p *Proxy) begin(previous int) int {
	p.mu.Lock()
	defer p.mu.Unlock()

	var candidates []int
	for i := range p.backends {
		if !p.paused[i] && i != previous {
			candidates = append(candidates, i)
		}
	}

	isRetry := previous >= 0
	var choice int
	switch {
	case len(candidates) > 0:
		choice = candidates[p.random.IntN(len(candidates))]
	case isRetry:
		choice = previous
	default:
		choice = p.random.IntN(len(p.backends))
	}

	if isRetry {
		p.stats.Retries++
	}
	p.stats.Backend[choice]++
	p.inFlight[choice]++
	return choice
}

func (p *Proxy) count(status int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stats.Status[status]++
}

func (p *Proxy) end(choice int) {
	p.mu.Lock()
	p.inFlight[choice]--
	p.mu.Unlock()
	p.changed.Broadcast()
}

// chooser is the transport of the reverse proxy. It chooses a backend for each attempt.
type chooser struct {
	proxy *Proxy
	next  http.RoundTripper
}

// RoundTrip sends the request to a backend. After a 503 it tries other backends, if the body can be sent again.
func (c *chooser) RoundTrip(r *http.Request) (*http.Response, error) {
	body, err := c.spool(r)
	if err != nil {
		return nil, err
	}

	deadline := time.Now().Add(c.proxy.retry)
	backend := -1
	for {
		backend = c.proxy.begin(backend)
		resp, err := c.send(r, backend, body)
		if err != nil {
			return nil, err
		}

		retryable := resp.StatusCode == http.StatusServiceUnavailable && body.whole
		if !retryable || time.Now().After(deadline) {
			return resp, nil
		}

		_ = resp.Body.Close()
		if err := wait(r.Context(), c.proxy.pause); err != nil {
			return nil, err
		}
	}
}

// send makes one attempt at a request. The attempt counts as in flight until the response body is closed.
func (c *chooser) send(r *http.Request, choice int, body spooled) (*http.Response, error) {
	out := r.Clone(r.Context())
	target := c.proxy.backends[choice]
	out.URL.Scheme = target.Scheme
	out.URL.Host = target.Host

	if body.whole {
		out.Body = http.NoBody
		if len(body.kept) > 0 {
			out.Body = io.NopCloser(bytes.NewReader(body.kept))
		}
	}

	resp, err := c.next.RoundTrip(out)
	if err != nil {
		c.proxy.end(choice)
		return nil, err
	}

	c.proxy.count(resp.StatusCode)
	resp.Body = &trackedBody{ReadCloser: resp.Body, end: sync.OnceFunc(func() { c.proxy.end(choice) })}
	return resp, nil
}

// spooled is a buffered request body. If whole is true, kept holds the complete body, and the request can be retried.
type spooled struct {
	kept  []byte
	whole bool
}

// spool buffers the request body for retries. If the body exceeds the limit, spool puts the bytes that it has read back
// in front of r.Body, so that the request can still be streamed once.
func (c *chooser) spool(r *http.Request) (spooled, error) {
	if c.proxy.retry == 0 {
		return spooled{}, nil
	}
	if r.Body == nil || r.Body == http.NoBody {
		return spooled{whole: true}, nil
	}

	kept, err := io.ReadAll(io.LimitReader(r.Body, c.proxy.spool+1))
	if err != nil {
		return spooled{}, fmt.Errorf("read the request's body: %w", err)
	}
	if int64(len(kept)) <= c.proxy.spool {
		return spooled{kept: kept, whole: true}, nil
	}

	r.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(kept), r.Body), r.Body}
	return spooled{}, nil
}

func wait(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-timer.C:
		return nil
	}
}

// trackedBody is a response body that calls end when it is closed.
type trackedBody struct {
	io.ReadCloser
	end func()
}

func (e *trackedBody) Close() error {
	defer e.end()
	return e.ReadCloser.Close()
}
