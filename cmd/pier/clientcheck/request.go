package clientcheck

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"pier/api/client"
	"pier/internal/limits"
	"pier/internal/model"
	"pier/internal/wait"
)

const (
	// stallTimeout is how long a request may make no progress. It outlasts an election, and is shorter than the 25
	// seconds after which a node counts a client that gives up as a failure of its own.
	stallTimeout = 15 * time.Second
	maxRedirects = 10
)

var errStalled = fmt.Errorf("nothing was sent or received for %s", stallTimeout)

// newTransport returns a transport that speaks HTTP/1.1, as Docker does.
func newTransport(o Options) *http.Transport {
	transport := o.Login.Transport()
	transport.DialContext = o.Dial
	transport.ForceAttemptHTTP2 = false
	transport.DisableCompression = true
	return transport
}

// request is one request of the check.
type request struct {
	method string
	url    *url.URL
	header http.Header
	body   io.Reader
	// isLogin is set for a request to a token service, which carries no token and follows no redirect.
	isLogin bool
	// into receives the body of a successful response, of which at most limit bytes are read. It may be nil.
	into  io.Writer
	limit int64
}

// requestError says which request has failed. It leaves out the URL's path and query, because those of a redirect can
// work like a password.
type requestError struct {
	method string
	// target is the address that the request has reached last, which after a redirect isn't the original one.
	target      *url.URL
	isConnected bool
	err         error
}

func (e *requestError) Error() string {
	return fmt.Sprintf("%s %s: %v", e.method, originOf(e.target), e.err)
}

func (e *requestError) Unwrap() error { return e.err }

// send makes a request, and reads its response. It gives up once nothing has moved for stallTimeout, however long the
// request has run. The error is a *requestError, which wraps a *client.Error if the status isn't 2xx. The headers are
// returned in that case too.
func (c *checker) send(ctx context.Context, r request) (http.Header, error) {
	if !r.isLogin {
		if err := c.renewToken(ctx); err != nil {
			return nil, err
		}
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	moved := &progress{}
	go moved.watch(ctx, cancel)

	failure := &requestError{method: r.method, target: r.url}
	follow := func(next *http.Request, earlier []*http.Request) error {
		if r.isLogin || r.method != http.MethodGet || len(earlier) >= maxRedirects {
			return http.ErrUseLastResponse
		}

		failure.target = next.URL
		moved.conn.Store(nil)
		c.authorize(next)
		return nil
	}

	header, err := c.exchange(ctx, &http.Client{Transport: c.transport, CheckRedirect: follow}, r, moved)
	if err == nil {
		return header, nil
	}

	failure.isConnected = moved.conn.Load() != nil
	failure.err = err
	if _, isResponse := errors.AsType[*client.Error](err); !isResponse {
		failure.err = client.Unreachable(cmp.Or(context.Cause(ctx), withoutURL(err)))
	}
	return header, failure
}

func (c *checker) exchange(ctx context.Context, sender *http.Client, r request, moved *progress) (http.Header, error) {
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: moved.connected})

	req, err := http.NewRequestWithContext(ctx, r.method, r.url.String(), r.body)
	if err != nil {
		return nil, err
	}
	if r.body != nil {
		req.Body = io.NopCloser(io.TeeReader(r.body, moved))
	}
	if r.header != nil {
		req.Header = r.header
	}
	req.Header.Set("User-Agent", model.CheckAgent)
	if !r.isLogin {
		c.authorize(req)
	}

	resp, err := sender.Do(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()

	if resp.StatusCode/100 != 2 {
		return resp.Header, describeRefusal(resp)
	}

	for _, text := range client.Warnings(resp.Header) {
		c.warn(text)
	}

	_, err = io.Copy(io.MultiWriter(cmp.Or(r.into, io.Discard), moved), io.LimitReader(resp.Body, r.limit))
	return resp.Header, err
}

// authorize adds the access token to a request for the registry. No other server gets it, not even on the same host.
func (c *checker) authorize(req *http.Request) {
	req.Header.Del("Authorization")
	if c.token != "" && c.isOwn(req.URL) {
		req.Header.Set("Authorization", "Bearer "+c.token)
	}
}

// isOwn reports whether a URL has the registry's scheme, host and port.
func (c *checker) isOwn(u *url.URL) bool { return originOf(u) == originOf(c.server) }

// originOf returns the scheme and the host of a URL, with the port unless it is the default.
func originOf(u *url.URL) string {
	defaultPort := ":80"
	if u.Scheme == "https" {
		defaultPort = ":443"
	}
	return u.Scheme + "://" + strings.TrimSuffix(strings.ToLower(u.Host), defaultPort)
}

// describeRefusal returns the *client.Error for a response. A proxy's error page is reduced to its status.
func describeRefusal(resp *http.Response) error {
	refusal := client.ReadError(resp)
	if !refusal.IsForeign {
		return refusal
	}

	refusal.Message = fmt.Sprintf("status %d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
	if target, err := resp.Location(); err == nil {
		refusal.Message += ", to " + originOf(target)
	}
	return refusal
}

func withoutURL(err error) error {
	if urlErr, ok := errors.AsType[*url.Error](err); ok {
		return urlErr.Err
	}
	return err
}

// progress counts the bytes that one request has moved. It is safe for concurrent use.
type progress struct {
	bytes atomic.Int64
	conn  atomic.Pointer[net.Conn]
}

func (p *progress) Write(data []byte) (int, error) {
	p.bytes.Add(int64(len(data)))
	return len(data), nil
}

func (p *progress) connected(info httptrace.GotConnInfo) {
	conn := info.Conn
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}

	p.conn.Store(&conn)
	p.bytes.Add(1)
}

// total includes the bytes that the server has acknowledged, because the kernel may accept a whole upload at once, and
// then take minutes to send it.
func (p *progress) total() int64 {
	total := p.bytes.Load()
	if conn := p.conn.Load(); conn != nil {
		total += limits.Delivered(*conn)
	}
	return total
}

// watch cancels the request if it stalls, and returns when ctx ends.
func (p *progress) watch(ctx context.Context, cancel context.CancelCauseFunc) {
	var last int64
	lastMoved := time.Now()

	wait.Every(ctx, time.Second, func() {
		if total := p.total(); total != last {
			last = total
			lastMoved = time.Now()
		}
		if time.Since(lastMoved) >= stallTimeout {
			cancel(errStalled)
		}
	})
}
