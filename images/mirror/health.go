package mirror

import (
	"cmp"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// restTime is how long an upstream isn't asked after a failure, unless it names a time itself. maxRest bounds that.
const restTime, maxRest = 30 * time.Second, 6 * time.Hour

// kind is a kind of request. Each rests by itself: Docker Hub limits only manifests, and many registries keep blobs
// on other servers.
type kind int

const (
	kindManifests kind = iota
	kindBlobs
	kindLists
	kinds
)

// Counters count since a node started. A hit is a manifest or a layer that a client got without a download from the
// upstream, and a miss is one that needed a download.
type Counters struct {
	Hits         int64 `json:"Hits"`
	Misses       int64 `json:"Misses"`
	HitBytes     int64 `json:"HitBytes"`     // sent to clients in hits
	FetchedBytes int64 `json:"FetchedBytes"` // received from the upstream
}

// Contact is the result of the last request to an upstream.
type Contact struct {
	Time time.Time `json:"Time"` // zero if the upstream was never asked
	// Failure is empty if the upstream answered. Otherwise it has failed from Since on.
	Failure string    `json:"Failure"`
	Since   time.Time `json:"Since"`
}

// RateLimit is what an upstream last said about its limit for pulls.
type RateLimit struct {
	Time      time.Time     `json:"Time"` // zero if it never did
	Remaining int           `json:"Remaining"`
	Limit     int           `json:"Limit"`
	Window    time.Duration `json:"Window"` // in which Limit applies; 0 if unknown
}

// Applies reports whether the upstream has named a limit, and its window has not passed since.
func (l RateLimit) Applies() bool {
	return !l.Time.IsZero() && time.Since(l.Time) < cmp.Or(l.Window, maxRest)
}

// health is what this node knows of an upstream. It outlasts changes of the settings.
type health struct {
	hits, misses, hitBytes, fetched atomic.Int64

	mu         sync.Mutex
	contact    Contact
	limit      RateLimit
	retryAfter time.Duration // of the last answer
	rests      [kinds]rest
}

type rest struct {
	until time.Time
	cause Error
}

func (h *health) count(hit bool, bytes int64) {
	if hit {
		h.hits.Add(1)
		h.hitBytes.Add(bytes)
	} else {
		h.misses.Add(1)
	}
}

// observe reads the headers about limits. Docker Hub sends "RateLimit-Remaining: 76;w=21600".
func (h *health) observe(resp *http.Response) {
	number := func(name string) (n int, window time.Duration, ok bool) {
		first, rest, _ := strings.Cut(resp.Header.Get(name), ";w=")
		n, err := strconv.Atoi(first)
		seconds, _ := strconv.ParseInt(rest, 10, 32)
		return n, time.Duration(seconds) * time.Second, err == nil && n >= 0
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if remaining, window, ok := number("RateLimit-Remaining"); ok {
		limit, _, _ := number("RateLimit-Limit")
		h.limit = RateLimit{Time: time.Now(), Remaining: remaining, Limit: limit, Window: window}
	}
	if resp.StatusCode < http.StatusBadRequest {
		return
	}
	h.retryAfter = 0
	if seconds, _, ok := number("Retry-After"); ok {
		h.retryAfter = time.Duration(min(seconds, int(maxRest/time.Second))) * time.Second
	} else if at, err := http.ParseTime(resp.Header.Get("Retry-After")); err == nil {
		h.retryAfter = min(max(time.Until(at), 0), maxRest)
	}
}

// resting returns the failure that an upstream rests after, or nil. Patient callers only obey a 429.
func (h *health) resting(k kind, patient bool) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := h.rests[k]
	if r.cause.RetryAfter = time.Until(r.until); r.cause.RetryAfter <= 0 ||
		patient && r.cause.Status != http.StatusTooManyRequests {
		return nil
	}
	return &r.cause
}

func (h *health) answered(k kind) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.rests[k].cause.Status != http.StatusTooManyRequests {
		h.rests[k] = rest{}
	}
	if k == kindManifests || !time.Now().Before(h.rests[kindManifests].until) {
		h.contact = Contact{Time: time.Now()}
	}
}

// failed records a failure of the whole upstream, and sets its RetryAfter.
func (h *health) failed(k kind, e *Error, patient bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	if e.Status != 0 {
		e.RetryAfter = cmp.Or(h.retryAfter, restTime)
	}
	if !patient || e.Status == http.StatusTooManyRequests {
		h.rests[k] = rest{until: now.Add(e.RetryAfter), cause: *e}
	}
	h.contact = Contact{Time: now, Failure: e.Reason, Since: cmp.Or(h.contact.Since, now)}
}

// wake ends all rests.
func (h *health) wake() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.rests = [kinds]rest{}
}

func (h *health) activity() Activity {
	h.mu.Lock()
	defer h.mu.Unlock()
	return Activity{Contact: h.contact, RateLimit: h.limit, Counters: Counters{
		Hits: h.hits.Load(), Misses: h.misses.Load(), HitBytes: h.hitBytes.Load(), FetchedBytes: h.fetched.Load(),
	}}
}
