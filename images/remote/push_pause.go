package remote

import (
	"context"
	"net/http"
	"sync"
	"time"

	"pier/internal/wait"
)

const (
	// firstPause is the delay after a response without Retry-After. It doubles with each attempt.
	firstPause = time.Second
	// maxBusyAttempts is how often a Pusher sends a request to which the registry responds with 429 or 503.
	maxBusyAttempts = 5
	// longestWait is the longest pause that a request waits for. During a longer one, requests fail at once.
	longestWait = 2 * time.Minute
)

func isBusy(status int) bool {
	return status == http.StatusTooManyRequests || status == http.StatusServiceUnavailable
}

// pause holds back all requests of a Pusher. Unlike the backoffs of Health, it makes requests wait instead of fail,
// because no pull is waiting for them. The zero value is ready to use, and is safe for concurrent use.
type pause struct {
	mu    sync.Mutex
	until time.Time
	cause Error
}

// start begins or extends a pause.
func (p *pause) start(cause Error, length time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()

	until := time.Now().Add(length)
	if until.After(p.until) {
		p.until = until
		p.cause = cause
	}
}

// wait returns nil once no pause is in effect. If that would take longer than longestWait, it returns an *Error for the
// whole registry instead.
func (p *pause) wait(ctx context.Context) error {
	for {
		p.mu.Lock()
		until := p.until
		cause := p.cause
		p.mu.Unlock()

		remaining := time.Until(until)
		if remaining <= 0 {
			return nil
		}

		if remaining > longestWait {
			cause.WholeRegistry = true
			cause.RetryAfter = remaining
			cause.Reason += ", and asks for a pause until " + until.UTC().Format(time.RFC3339)
			return &cause
		}

		if err := wait.Sleep(ctx, remaining); err != nil {
			return err
		}
	}
}
