package egress

import (
	"cmp"
	"context"
	"io"
	"time"
)

// LimitSilence returns a response body that fails with the error silence if a single read takes longer than timeout.
// ctx is the context of the request, and cancel ends it. Closing the body calls cancel too.
func LimitSilence(
	ctx context.Context, cancel context.CancelCauseFunc, body io.ReadCloser, timeout time.Duration, silence error,
) io.ReadCloser {
	timer := time.AfterFunc(timeout, func() { cancel(silence) })
	timer.Stop()

	return &timedBody{ReadCloser: body, ctx: ctx, cancel: cancel, timer: timer, timeout: timeout}
}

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
