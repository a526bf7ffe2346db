package wait

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

var errStalled = errors.New("stalled")

func TestStallTimerCancelsOnlyWithoutProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		ctx, timer := WithStallTimer(t.Context(), time.Minute, errStalled)
		defer timer.Close()

		time.Sleep(50 * time.Second)
		timer.Restart()
		<-ctx.Done()

		cause, took := context.Cause(ctx), time.Since(began)
		if !errors.Is(cause, errStalled) || took != 110*time.Second {
			t.Errorf("the context ended with %v after %s, want %v after 1m50s", cause, took, errStalled)
		}
	})
}

func TestWatchedBodyCountsOnlyTheTimeInsideReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, timer := WithStallTimer(t.Context(), time.Minute, errStalled)
		received, sender := io.Pipe()
		context.AfterFunc(ctx, func() { _ = received.Close() })
		go func() { _, _ = sender.Write([]byte("ab")) }()

		body := timer.Watch(received)
		defer body.Close()

		buf := make([]byte, 1)
		for range 2 {
			time.Sleep(time.Hour)
			if _, err := body.Read(buf); err != nil {
				t.Fatalf("a read after the reader's own pause = %v, want no error", err)
			}
		}

		if _, err := body.Read(buf); !errors.Is(err, errStalled) {
			t.Errorf("a read from a silent sender = %v, want %v", err, errStalled)
		}
	})
}

func TestClosingAWatchedBodyEndsItsContext(t *testing.T) {
	ctx, timer := WithStallTimer(t.Context(), time.Hour, errStalled)
	_ = timer.Watch(io.NopCloser(nil)).Close()

	if cause := context.Cause(ctx); !errors.Is(cause, context.Canceled) {
		t.Errorf("the context's cause = %v, want context.Canceled", cause)
	}
}
