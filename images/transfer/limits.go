package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/opencontainers/go-digest"

	"pier/images/remote"
)

const (
	// maxLimited is how many repositories in a row may hit a rate limit before the transfer stops trying further ones.
	maxLimited = 16
	// maxFailedListings is how many listings of referrers in a row may fail before the rest of a repository is copied
	// without referrers.
	maxFailedListings = 3
	// maxNamed is how many images are named in a failure that covers several images.
	maxNamed = 20
)

// rateLimit records which repositories the source has limited. A limit doesn't cancel anything: the images whose
// manifests have already been downloaded are finished, so that the next transfer doesn't spend the limit on them again.
// The zero value is ready to use, and is safe for concurrent use.
type rateLimit struct {
	mu        sync.Mutex
	first     error
	inARow    int
	postponed map[*repository][]string // the names of the images that are left for the next transfer
}

func isRateLimit(err error) bool {
	failure, ok := errors.AsType[*remote.Error](err)
	return ok && failure.IsRateLimit()
}

// check returns the source's error if no further work should be started in a repository.
func (l *rateLimit) check(r *repository) error {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.postponed[r] != nil || l.inARow >= maxLimited {
		return l.first
	}
	return nil
}

// postpones takes note of an outcome, and reports whether it is a failure that is due to a rate limit.
func (l *rateLimit) postpones(r *repository, outcome Outcome) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	if !isRateLimit(outcome.Err) {
		l.inARow = 0
		return false
	}

	if l.first == nil {
		l.first = outcome.Err
		l.postponed = make(map[*repository][]string)
	}
	if l.postponed[r] == nil {
		l.inARow++
	}

	l.postponed[r] = append(l.postponed[r], outcome.Name)
	return true
}

// reportPostponed records one failure for each repository that a rate limit has left incomplete, and returns the
// source's error if there is such a repository. Call it after all work has ended.
func (c *copier) reportPostponed(ctx context.Context) error {
	for r, names := range c.limit.postponed {
		err := fmt.Errorf("the source's rate limit (429) has postponed %s", nameSome(names, maxNamed))
		c.record(ctx, Outcome{Name: r.displayName(), Err: err})
	}
	return c.limit.first
}

// listingError describes a failure to list referrers. It hides the *remote.Error, because a registry whose referrers
// API is down or rate-limited may well deliver images.
type listingError string

func (e listingError) Error() string { return "referrers may be missing " + string(e) }
func (e listingError) Unwrap() error { return remote.ErrReferrersUnknown }

const refusedNote = "the source refuses to list referrers, so only those with tags such as sha256-… were looked for"

// listReferrers lists the referrers of a manifest. After maxFailedListings failures in a row, it makes no more requests
// and returns empty lists, which reportSkippedListings reports. Refusals end the requests too, but only cause a note.
// If the source seems to have no referrers API, the manifests wait for retryUnlisted.
func (r *repository) listReferrers(ctx context.Context, subject digest.Digest) ([]digest.Digest, error) {
	if r.refusedListings.Load() >= maxFailedListings {
		return nil, nil
	}
	if r.lacksReferrersAPI.Load() {
		r.postponeListing(subject)
		return nil, nil
	}
	if r.failedListings.Load() >= maxFailedListings {
		r.skippedListings.Add(1)
		return nil, nil
	}

	referrers, err := r.from.Referrers(ctx, r.name, subject)
	switch {
	case err == nil:
		r.failedListings.Store(0)
		r.refusedListings.Store(0)
		return referrers, nil
	case errors.Is(err, remote.ErrReferrersUnsupported):
		r.lacksReferrersAPI.Store(true)
		r.postponeListing(subject)
		return nil, nil
	case errors.Is(err, errUnconfirmed), errors.Is(err, errUnreadableManifests):
		r.note(r.displayName(), err.Error())
		return referrers, nil
	case errors.Is(err, remote.ErrReferrersRefused):
		r.refusedListings.Add(1)
		r.note(r.displayName(), refusedNote)
		return nil, nil
	}

	failure, fromRegistry := errors.AsType[*remote.Error](err)
	if !fromRegistry {
		return referrers, fmt.Errorf("list the image's referrers: %w", err)
	}

	r.failedListings.Add(1)
	return referrers, listingError("because they can't be listed: " + registryError{failure}.Error())
}

func (r *repository) postponeListing(subject digest.Digest) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.unlisted = append(r.unlisted, subject)
}

// retryUnlisted gives the referrers API a second chance, because a proxy that is restarting may have responded in its
// place. That costs one request if the API is really missing. Call it while no images are being copied.
func (r *repository) retryUnlisted(ctx context.Context) {
	subjects := r.unlisted
	r.unlisted = nil
	r.lacksReferrersAPI.Store(false)

	for _, subject := range subjects {
		w := &walk{repository: r, visited: new(atomic.Int64), subjects: []digest.Digest{subject}, done: make(chan struct{})}
		if r.oneSubject {
			w.visited = &r.visitedByReferrers
		}

		w.copyReferrers(ctx)
		close(w.done)
	}
}

// noteMissingAPI adds one note for all repositories without a referrers API. Call it after all work has ended.
func (c *copier) noteMissingAPI() {
	if len(c.withoutAPI) == 0 {
		return
	}

	where := "this repository"
	if others := len(c.withoutAPI) - 1; others > 0 {
		where += fmt.Sprintf(" and %d more", others)
	}

	c.note(slices.Min(c.withoutAPI),
		"no referrers API was found for "+where+", so only referrers with tags such as sha256-… were looked for")
}

func (r *repository) reportSkippedListings(ctx context.Context) {
	if len(r.unlisted) > 0 {
		r.mu.Lock()
		r.withoutAPI = append(r.withoutAPI, r.displayName())
		r.mu.Unlock()
	}

	if skipped := r.skippedListings.Load(); skipped > 0 {
		text := fmt.Sprintf("for %d more of its manifests, because the source repeatedly failed to list referrers", skipped)
		r.finish(ctx, Outcome{Name: r.displayName(), Err: listingError(text)})
	}
}
