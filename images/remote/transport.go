package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
	"time"

	"pier/internal/lockout"
	"pier/internal/wait"
)

// trace accompanies the requests of one operation, which run one after another. It collects what the errors of oras-go
// don't tell.
type trace struct {
	// timeout is how long a server may stay silent.
	timeout time.Duration
	// tokenStatus is the status of the token service's latest response, or 0 if there was none.
	tokenStatus int
	// listStatus is the status of the latest response to a request for a list, which oras-go doesn't always reveal.
	listStatus int
	// isPaged is set once a page of a list has pointed to another page.
	isPaged bool
	// inspects is set if the requests don't use the images, so that a Pier registry shouldn't count them as pulls.
	inspects bool
	// pushes is set if the requests are part of a push, so that a Pier registry confirms only what it will keep.
	pushes bool
	exchange
}

// exchange describes the latest request of a trace, and its response.
type exchange struct {
	host        string
	unreachable bool // No connection to the registry's own host could be established.
	redirected  bool // The request follows a redirect.
	isJSON      bool
	limitUsedUp bool // The response says that no pulls are left.
	retryAfter  time.Duration
	explanation explanation
	refusal     *lockout.RefusedError // The registry has refused the credentials themselves, now or earlier.
}

type traceKey struct{}

func withTrace(ctx context.Context, timeout time.Duration) (context.Context, *trace) {
	t := &trace{timeout: timeout}
	return context.WithValue(ctx, traceKey{}, t), t
}

func traceOf(ctx context.Context) *trace {
	if t, ok := ctx.Value(traceKey{}).(*trace); ok {
		return t
	}
	return &trace{timeout: LongTimeout}
}

// errSilence is wrapped by the error for a request that has timed out.
var errSilence = errors.New("the registry sent nothing")

// roundTrip cancels a request when the server stays silent for too long, before or during its response. It carries all
// requests of a Client, including those to token services and those that follow redirects.
func (c *Client) roundTrip(req *http.Request) (*http.Response, error) {
	trace := traceOf(req.Context())
	trace.exchange = exchange{host: req.URL.Host, redirected: req.Response != nil}

	timeout := trace.timeout
	if req.Method == http.MethodHead {
		timeout = headTimeout
	}

	ctx, stall := wait.WithStallTimer(req.Context(), timeout, fmt.Errorf("%w for %s", errSilence, timeout))

	var connected atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(httptrace.GotConnInfo) { connected.Store(true) },
	})

	outgoing := req.WithContext(ctx)
	if req.ContentLength > 0 {
		outgoing.Body = progressBody{ReadCloser: req.Body, stall: stall}
	}

	resp, err := c.transport.RoundTrip(outgoing)
	if err != nil {
		trace.unreachable = !connected.Load() && req.URL.Host == c.base.Host
		err = cmp.Or(context.Cause(ctx), err)
		stall.Close()
		return nil, err
	}

	trace.isJSON = mediaTypeOf(resp) == "application/json"
	if !c.seesOnlyPublic() {
		trace.limitUsedUp = c.health.observeRateLimit(resp.Header)
	}
	trace.retryAfter = parseRetryAfter(resp.Header.Get("Retry-After"))

	resp.Body = stall.Watch(resp.Body)
	resp.Request = req
	return resp, nil
}

// mediaTypeOf returns a response's Content-Type without its parameters, or "" if the header is invalid.
func mediaTypeOf(resp *http.Response) string {
	mediaType, _, _ := mime.ParseMediaType(resp.Header.Get("Content-Type"))
	return mediaType
}

// progressBody is a request body that postpones the timeout whenever a part of it has been sent.
type progressBody struct {
	io.ReadCloser
	stall *wait.StallTimer
}

func (b progressBody) Read(p []byte) (int, error) {
	b.stall.Restart()
	return b.ReadCloser.Read(p)
}
