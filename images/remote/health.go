package remote

import (
	"cmp"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"pier/internal/wait"

	"github.com/opencontainers/go-digest"
)

const (
	// DefaultBackoff is how long Pier stops sending requests to a registry after an outage, unless the registry sends a
	// Retry-After header.
	DefaultBackoff = 30 * time.Second
	// firstBackoff is how long Pier leaves a single repository alone after its first failure. Each further failure
	// doubles the time, up to DefaultBackoff.
	firstBackoff = 2 * time.Second
	// maxBackoffs bounds the number of backoffs that are remembered for single repositories.
	maxBackoffs = 1000
	// failureMemory is how long after its backoff a repository counts as failing, if nobody asks for it again.
	failureMemory = 5 * time.Minute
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

// scope is what a failure affects at first: one kind of request for one repository. The catalog has no repository.
type scope struct {
	kind Kind
	repo string
}

// FailingRepository describes a repository whose latest request has failed, while the registry as a whole works. Nodes
// send it to each other as JSON.
type FailingRepository struct {
	Name   string `json:"Name"`
	Reason string `json:"Reason"`
	// Until is when the backoff ends. It is in the past if no client has asked for the repository since then.
	Until time.Time `json:"Until"`
}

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
	pingWorks    atomic.Bool // A request for /v2/ has succeeded before, so its failure means something.

	mu           sync.Mutex
	contact      Contact
	limit        RateLimit
	backoffs     [kindCount]backoff // of the whole registry
	repositories map[scope]backoff

	streak []string         // up to suspiciousStreak repositories that have failed since the last download
	known  [2]knownManifest // the latest downloads from two different repositories, newest first
	probed time.Time        // when a streak last caused requests for the known manifests
}

// knownManifest is a manifest that the registry has delivered, and that can therefore show whether it still works.
type knownManifest struct {
	repo   string
	digest digest.Digest
}

// backoff is a period in which requests fail at once, with the error that started it.
type backoff struct {
	until  time.Time
	cause  Error
	length time.Duration
	over   bool // A request has succeeded since. The entry only makes the next backoff longer.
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

// FailingRepositories returns the repositories that have failed recently and haven't succeeded since, in no particular
// order. A repository appears once for each kind of request that fails.
func (h *Health) FailingRepositories() []FailingRepository {
	h.mu.Lock()
	defer h.mu.Unlock()

	var failing []FailingRepository
	for s, b := range h.repositories {
		isPartOfOutage := b.cause.WholeRegistry && (h.contact.Failure != "" || !b.isActive())
		if s.repo != "" && !b.over && !isPartOfOutage && time.Since(b.until) < failureMemory {
			failing = append(failing, FailingRepository{Name: s.repo, Reason: b.cause.Reason, Until: b.until})
		}
	}
	return failing
}

// CheckBackoff returns the *Error that started the current backoff from a repository or from the whole registry, or nil
// if there is none. If repo is empty, only the whole registry counts.
func (h *Health) CheckBackoff(kind Kind, repo string) error {
	return h.checkBackoff(scope{kind, repo}, false)
}

// CheckRateLimit is like CheckBackoff, but returns an *Error only if a 429 response started the backoff.
func (h *Health) CheckRateLimit(kind Kind, repo string) error {
	return h.checkBackoff(scope{kind, repo}, true)
}

func (h *Health) checkBackoff(s scope, onlyRateLimit bool) error {
	h.mu.Lock()
	defer h.mu.Unlock()

	for _, b := range []backoff{h.backoffs[s.kind], h.repositories[s]} {
		if b.isActive() && (!onlyRateLimit || b.cause.IsRateLimit()) {
			cause := b.cause
			cause.RetryAfter = time.Until(b.until)
			return &cause
		}
	}
	return nil
}

func (b backoff) isActive() bool {
	return !b.over && time.Now().Before(b.until)
}

// afterSuccess returns the backoff as it is after a successful request. Only a rate limit has to run its course.
func (b backoff) afterSuccess() backoff {
	b.over = !b.isActive() || !b.cause.IsRateLimit()
	return b
}

// ResetBackoff ends all backoffs.
func (h *Health) ResetBackoff() {
	h.mu.Lock()
	defer h.mu.Unlock()

	h.backoffs = [kindCount]backoff{}
	h.repositories = nil
	h.streak = nil
}

// recordSuccess notes that a request has succeeded. That ends its backoffs, unless a rate limit caused them.
func (h *Health) recordSuccess(s scope) {
	h.mu.Lock()
	h.backoffs[s.kind] = h.backoffs[s.kind].afterSuccess()
	if b, ok := h.repositories[s]; ok {
		h.repositories[s] = b.afterSuccess()
	}
	h.mu.Unlock()

	h.recordResponse(s.kind)
}

// recordResponse notes that the registry as a whole is working.
func (h *Health) recordResponse(kind Kind) {
	h.mu.Lock()
	defer h.mu.Unlock()

	// A response to another kind of request must not hide that requests for manifests still fail.
	if !h.backoffs[Manifests].isActive() && !h.backoffs[kind].isActive() {
		h.contact = Contact{Time: time.Now()}
	}
}

// recordOutage notes that the registry as a whole is failing.
func (h *Health) recordOutage(failure *Error) {
	h.mu.Lock()
	defer h.mu.Unlock()

	now := time.Now()
	h.contact = Contact{Time: now, Failure: failure.Reason, Since: cmp.Or(h.contact.Since, now)}
}

// startBackoff starts a backoff, and returns its length. requested is the registry's Retry-After header, or 0.
func (h *Health) startBackoff(s scope, affected extent, cause Error, requested time.Duration) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()

	previous, exists := h.repositories[s]
	length := DefaultBackoff
	if affected == oneRepository {
		length = previous.nextLength()
	}

	wait := cmp.Or(requested, length)
	next := backoff{until: time.Now().Add(wait), cause: cause, length: length}
	if affected == allRepositories {
		h.backoffs[s.kind] = next
		return wait
	}

	if previous.isActive() && previous.until.After(next.until) {
		return time.Until(previous.until)
	}
	if !exists {
		h.makeSpace()
	}
	h.repositories[s] = next
	return wait
}

// nextLength returns the length of the backoff that follows b.
func (b backoff) nextLength() time.Duration {
	switch {
	case b.isActive():
		return b.length // Concurrent requests count as one failure.
	case time.Since(b.until) > DefaultBackoff:
		return firstBackoff
	}
	return wait.Backoff{First: firstBackoff, Longest: DefaultBackoff}.After(b.length)
}

// makeSpace prepares for one more backoff, by forgetting the one that ends first if necessary. The caller holds mu.
func (h *Health) makeSpace() {
	if h.repositories == nil {
		h.repositories = make(map[scope]backoff)
	}
	if len(h.repositories) < maxBackoffs {
		return
	}

	first := slices.MinFunc(slices.Collect(maps.Keys(h.repositories)), func(a, b scope) int {
		return h.repositories[a].until.Compare(h.repositories[b].until)
	})
	delete(h.repositories, first)
}

// recordDownload notes that the registry has delivered a manifest.
func (h *Health) recordDownload(repo string, m Manifest) {
	h.fetchedBytes.Add(m.Size)

	h.mu.Lock()
	defer h.mu.Unlock()

	if h.known[0].repo != repo {
		h.known[1] = h.known[0]
	}
	h.known[0] = knownManifest{repo: repo, digest: m.Digest}
	h.streak = nil
}

func (h *Health) knownManifests() []knownManifest {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(h.known[:]), func(m knownManifest) bool { return m.repo == "" })
}

// extendStreak notes that a repository has failed, and reports whether suspiciously many have done so in a row.
func (h *Health) extendStreak(repo string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()

	if len(h.streak) < suspiciousStreak && !slices.Contains(h.streak, repo) {
		h.streak = append(h.streak, repo)
	}
	return len(h.streak) == suspiciousStreak
}

// claimProbe reports whether the known manifests may be requested now. That is rare, to spare the rate limit.
func (h *Health) claimProbe() bool {
	h.mu.Lock()
	defer h.mu.Unlock()

	if time.Since(h.probed) < DefaultBackoff {
		return false
	}
	h.probed = time.Now()
	return true
}

// observeRateLimit records the RateLimit headers of a response, and reports whether they say that no pulls are left.
func (h *Health) observeRateLimit(header http.Header) bool {
	remaining, window, ok := parseRateLimit(header.Get("RateLimit-Remaining"))
	if !ok {
		return false
	}
	limit, _, _ := parseRateLimit(header.Get("RateLimit-Limit"))

	h.mu.Lock()
	defer h.mu.Unlock()

	h.limit = RateLimit{Time: time.Now(), Remaining: remaining, Limit: limit, Window: window}
	return remaining == 0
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
