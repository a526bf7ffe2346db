package wait

import (
	"cmp"
	"context"
	"io"
	"time"
)

// StallTimer cancels a transfer that makes no progress for too long, however long the whole transfer takes. It is safe
// for concurrent use.
type StallTimer struct {
	ctx     context.Context
	cancel  context.CancelCauseFunc
	timer   *time.Timer
	timeout time.Duration
}

// WithStallTimer starts a StallTimer, and returns a context that is canceled with the given cause when that timer has
// run for timeout. The caller must close the timer, or the body that Watch returns.
func WithStallTimer(parent context.Context, timeout time.Duration, cause error) (context.Context, *StallTimer) {
	ctx, cancel := context.WithCancelCause(parent)
	timer := time.AfterFunc(timeout, func() { cancel(cause) })

	return ctx, &StallTimer{ctx: ctx, cancel: cancel, timer: timer, timeout: timeout}
}

// Restart gives the transfer its whole timeout again.
func (t *StallTimer) Restart() { t.timer.Reset(t.timeout) }

// Pause stops the timer until the next Restart, for a time in which the transfer waits for this side.
func (t *StallTimer) Pause() { t.timer.Stop() }

// Close stops the timer, and cancels its context.
func (t *StallTimer) Close() {
	t.timer.Stop()
	t.cancel(nil)
}

// Watch pauses the timer, and returns a body that runs it during each read, so that a slow reader doesn't count as a
// stall. A read that has stalled fails with the timer's cause. Closing the body closes the timer too.
func (t *StallTimer) Watch(body io.ReadCloser) io.ReadCloser {
	t.Pause()
	return watchedBody{body: body, timer: t}
}

type watchedBody struct {
	body  io.ReadCloser
	timer *StallTimer
}

func (b watchedBody) Read(p []byte) (int, error) {
	b.timer.Restart()
	defer b.timer.Pause()

	n, err := b.body.Read(p)
	if err != nil && err != io.EOF {
		err = cmp.Or(context.Cause(b.timer.ctx), err)
	}
	return n, err
}

func (b watchedBody) Close() error {
	defer b.timer.Close()
	return b.body.Close()
}
