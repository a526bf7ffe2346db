package acme

import (
	"errors"
	"net/http"
	"strings"
	"time"

	"golang.org/x/crypto/acme"
)

const (
	minRetryDelay = time.Minute
	maxRetryDelay = time.Hour
	// otherNodesFirst is how much longer the node that failed waits: the cause may be its own network.
	otherNodesFirst = 15 * time.Second
	// maxRateLimitDelay is the longest delay that the ACME server can ask for.
	maxRateLimitDelay = 24 * time.Hour
	maxErrorLength    = 500
)

// fail records a failed order, and when any node may order again.
func (r *record) fail(cause error) {
	now := time.Now()
	r.Lease, r.Token, r.Failed = time.Time{}, "", now
	r.Failures++
	r.Error = strings.Join(strings.Fields(cause.Error()), " ")
	r.Error = strings.ToValidUTF8(r.Error[:min(len(r.Error), maxErrorLength)], "")
	delay := retryDelay(r.Failures)
	if refused := new(acme.Error); errors.As(cause, &refused) {
		requested, _ := acme.RateLimit(refused)
		delay = max(delay, min(requested, maxRateLimitDelay))
	}
	r.RetryAt = now.Add(delay)
}

// retryDelay is how long all nodes wait after a number of failures in a row.
func retryDelay(failures int) time.Duration {
	return min(minRetryDelay<<(2*min(failures-1, 4)), maxRetryDelay)
}

// requestBackoff retries a request a few times. After a rate limit, only the next order tries again.
func requestBackoff(n int, _ *http.Request, res *http.Response) time.Duration {
	if n > 4 || res.StatusCode == http.StatusTooManyRequests {
		return 0
	}
	return time.Second << (n - 1)
}
