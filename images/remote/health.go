package remote

import (
	"cmp"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// DefaultBackoff is how long Pier stops sending requests to a registry after an outage, unless the registry sends a
	// Retry-After header.
	DefaultBackoff = 30 * time.Second
	// maxBackoff bounds the backoff that a registry can ask for.
	maxBackoff = 6 * time.Hour
)

// Kind is a class of requests. Each kind backs off separately, because Docker Hub rate-limits only manifests, and many
// registries serve blobs from other servers.
type Kind int

// These are the kinds of requests. Lists covers tags, referrers and the catalog.
const (
	Manifests Kind = iota
	Blobs
	Lists
	kindCount
)

// Contact is the result of the latest request to a registry.
type Contact struct {
	// Time is zero if no request has been made.
	Time time.Time `json:"Time"`
	// Failure describes the current outage, which began at Since. It is empty if the registry responded.
	Failure string    `json:"Failure"`
	Since   time.Time `json:"Since"`
}

// RateLimit is the pull rate limit that a registry last reported.
type RateLimit struct {
	// Time is when the registry reported the limit, or zero if it never has.
	Time      time.Time `json:"Time"`
	Remaining int       `json:"Remaining"`
	Limit     int       `json:"Limit"`
	// Window is the period in which Limit pulls are allowed, or 0 if that is unknown.
	Window time.Duration `json:"Window"`
}

// Applies reports whether the registry has reported a limit whose window hasn't passed yet.
func (l RateLimit) Applies() bool {
	return !l.Time.IsZero() && time.Since(l.Time) < cmp.Or(l.Window, maxBackoff)
}

// Health tracks a registry's outages, backoffs and rate limit. It is separate from Client so that it can outlive a
// change of the settings. The zero value is ready to use, and is safe for concurrent use.
type Health struct {
	fetchedBytes atomic.Int64

	mu         sync.Mutex
	contact    Contact
	limit      RateLimit
	retryAfter time.Duration // the Retry-After header of the latest error response
	backoffs   [kindCount]backoff
}

// backoff is a period in which requests fail at once, with the error that started it.
type backoff struct {
	until time.Time
	cause Error
}

// FetchedBytes returns how many bytes of manifests and blobs have been received from the registry.
func (h *Health) FetchedBytes() int64 {
	return h.fetchedBytes.Load()
}

// Contact returns the result of the latest request.
func (h *Health) Contact() Contact {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.contact
}

// RateLimit returns the limit that the registry last reported.
func (h *Health) RateLimit() RateLimit {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.limit
}

// CheckBackoff returns the *Error that started the current backoff for a kind of request, or nil if there is none.
func (h *Health) CheckBackoff(kind Kind) error {
	return h.checkBackoff(kind, false)
}

// CheckRateLimit is like CheckBackoff, but returns an *Error only if a 429 response started the backoff.
func (h *Health) CheckRateLimit(kind Kind) error {
	return h.checkBackoff(kind, true)
}

func (h *Health) checkBackoff(kind Kind, onlyRateLimit bool) error {
	h.mu.Lock()
	defer h.mu.Unlock()

	remaining := time.Until(h.backoffs[kind].until)
	if remaining <= 0 {
		return nil
	}

	cause := h.backoffs[kind].cause
	if onlyRateLimit && !cause.IsRateLimit() {
		return nil
	}

	cause.RetryAfter = remaining
	return &cause
}

// ResetBackoff ends the backoffs of all kinds of requests.
func (h *Health) ResetBackoff() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.backoffs = [kindCount]backoff{}
}

// recordSuccess notes that the registry responded. That ends a backoff, unless a rate limit caused it.
func (h *Health) recordSuccess(kind Kind) {
	h.mu.Lock()
	defer h.mu.Unlock()

	if !h.backoffs[kind].cause.IsRateLimit() {
		h.backoffs[kind] = backoff{}
	}

	// A successful request for a blob or a list must not hide that requests for manifests still fail.
	manifestsFail := time.Now().Before(h.backoffs[Manifests].until)
	if kind == Manifests || !manifestsFail {
		h.contact = Contact{Time: time.Now()}
	}
}

// recordOutage notes a failure of the whole registry, sets the failure's RetryAfter, and starts a backoff. A background
// request starts a backoff only if it hit a rate limit.
func (h *Health) recordOutage(kind Kind, failure *Error, background bool) {
	h.mu.Lock()
	defer h.mu.Unlock()

	if failure.Status != 0 {
		failure.RetryAfter = cmp.Or(h.retryAfter, DefaultBackoff)
	}

	now := time.Now()
	if !background || failure.IsRateLimit() {
		h.backoffs[kind] = backoff{until: now.Add(failure.RetryAfter), cause: *failure}
	}
	h.contact = Contact{Time: now, Failure: failure.Reason, Since: cmp.Or(h.contact.Since, now)}
}

// observeHeaders records the RateLimit and Retry-After headers of a response.
func (h *Health) observeHeaders(resp *http.Response) {
	h.mu.Lock()
	defer h.mu.Unlock()

	if remaining, window, ok := parseRateLimit(resp.Header.Get("RateLimit-Remaining")); ok {
		limit, _, _ := parseRateLimit(resp.Header.Get("RateLimit-Limit"))
		h.limit = RateLimit{Time: time.Now(), Remaining: remaining, Limit: limit, Window: window}
	}

	if resp.StatusCode >= http.StatusBadRequest {
		h.retryAfter = parseRetryAfter(resp.Header.Get("Retry-After"))
	}
}

// parseRateLimit parses a header value such as Docker Hub's "76;w=21600": a count, and an optional window in seconds.
func parseRateLimit(value string) (count int, window time.Duration, ok bool) {
	countText, windowText, _ := strings.Cut(value, ";w=")
	count, err := strconv.Atoi(countText)
	seconds, _ := strconv.ParseInt(windowText, 10, 32)

	return count, time.Duration(seconds) * time.Second, err == nil && count >= 0
}

// parseRetryAfter parses a number of seconds or an HTTP date. It returns at most maxBackoff, and 0 for invalid input.
func parseRetryAfter(value string) time.Duration {
	if seconds, err := strconv.Atoi(value); err == nil && seconds >= 0 {
		return time.Duration(min(seconds, int(maxBackoff/time.Second))) * time.Second
	}

	if at, err := http.ParseTime(value); err == nil {
		return min(max(time.Until(at), 0), maxBackoff)
	}
	return 0
}
