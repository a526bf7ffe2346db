package acme

import (
	"errors"
	"net/http"
	"strings"
	"time"

	"pier/internal/wait"

	"golang.org/x/crypto/acme"
)

const (
	minRetryDelay = time.Minute
	maxRetryDelay = time.Hour
	// otherNodesFirst is an extra delay for the node whose order failed. It lets another node try first, in case the
	// failure was caused by that one node's network.
	otherNodesFirst = 15 * time.Second
	// maxRateLimitDelay caps the delay that an ACME server can request in a rate-limit response.
	maxRateLimitDelay = 24 * time.Hour
	maxErrorLength    = 500
)

// fail records a failed order, releases the claim, and sets the time at which nodes may order again.
func (r *record) fail(cause error) {
	now := time.Now()
	r.releaseClaim()
	r.Failed = now
	r.Failures++

	oneLine := strings.Join(strings.Fields(cause.Error()), " ")
	r.Error = strings.ToValidUTF8(oneLine[:min(len(oneLine), maxErrorLength)], "")

	delay := retryDelay(r.Failures)
	if refused, ok := errors.AsType[*acme.Error](cause); ok {
		requested, _ := acme.RateLimit(refused)
		delay = max(delay, min(requested, maxRateLimitDelay))
	}
	r.RetryAt = now.Add(delay)
}

// retryDelay returns how long all nodes wait after the given number of consecutive failures. The delay quadruples with
// each failure, up to maxRetryDelay.
func retryDelay(failures int) time.Duration {
	return min(minRetryDelay<<(2*min(failures-1, 4)), maxRetryDelay)
}

// requestBackoff returns the delay before the nth retry of an HTTP request to the ACME server, or 0 to give up. A
// rate-limited request isn't retried until the next order.
func requestBackoff(n int, _ *http.Request, resp *http.Response) time.Duration {
	if n > 4 || resp.StatusCode == http.StatusTooManyRequests {
		return 0
	}

	return wait.Backoff{First: time.Second}.Nth(n)
}
