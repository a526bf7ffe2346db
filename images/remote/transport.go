package remote

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"time"
)

// timedTransport cancels a request when the server stays silent for too long, before or during its response. It carries
// all requests of a Client, including those to token services and those that follow redirects.
type timedTransport struct {
	next    http.RoundTripper
	timeout time.Duration
	health  *Health
}

func (t timedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	timeout := t.timeout
	if isBlobDownload(req) || IsBackground(req.Context()) {
		timeout = LongTimeout
	}

	ctx, cancel := context.WithCancelCause(req.Context())
	timer := time.AfterFunc(timeout, func() {
		cancel(fmt.Errorf("the registry sent nothing for %s", timeout))
	})

	resp, err := t.next.RoundTrip(req.WithContext(ctx))
	timer.Stop()
	if err != nil {
		err = cmp.Or(context.Cause(ctx), err)
		cancel(nil)
		return nil, err
	}

	t.health.observeHeaders(resp)
	resp.Body = &timedBody{ReadCloser: resp.Body, ctx: ctx, cancel: cancel, timer: timer, timeout: timeout}
	resp.Request = req
	return resp, nil
}

// isBlobDownload reports whether a request comes from OpenBlob, directly or through redirects.
func isBlobDownload(req *http.Request) bool {
	for req.Response != nil {
		req = req.Response.Request
	}

	_, hasRange := req.Header["Range"]
	return hasRange
}

// timedBody is a response body that fails if a single read takes longer than the timeout.
type timedBody struct {
	io.ReadCloser
	ctx     context.Context
	cancel  context.CancelCauseFunc
	timer   *time.Timer // cancels ctx when it fires
	timeout time.Duration
}

func (b *timedBody) Read(p []byte) (int, error) {
	b.timer.Reset(b.timeout)
	defer b.timer.Stop()

	n, err := b.ReadCloser.Read(p)
	if err != nil && err != io.EOF {
		err = cmp.Or(context.Cause(b.ctx), err)
	}
	return n, err
}

func (b *timedBody) Close() error {
	defer b.cancel(nil)
	return b.ReadCloser.Close()
}
