package mirror

import (
	"context"
	"errors"
	"fmt"

	"github.com/opencontainers/go-digest"

	"pier/images/remote"
)

// listingError describes an outage of the upstream's referrers API. It doesn't wrap the *remote.Error, because such an
// outage must neither end a sync run nor make the next one start early.
type listingError string

func (e listingError) Error() string { return string(e) }

// Referrers lists the referrers of a manifest. After maxFailedListings outages in a row, it makes no more requests and
// returns empty lists, which reportSkippedListings reports at the end of the run.
func (s *syncRun) Referrers(ctx context.Context, repo string, subject digest.Digest) ([]digest.Digest, error) {
	if s.skipListing(repo, subject) {
		return nil, nil
	}

	referrers, err := s.bridge.Referrers(ctx, repo, subject)

	s.mu.Lock()
	defer s.mu.Unlock()

	failure, fromUpstream := errors.AsType[*remote.Error](err)
	if fromUpstream && failure.Outage && !failure.IsRateLimit() {
		s.failedListings++
		return referrers, listingError(failure.Upstream + ": " + failure.Reason)
	}

	s.failedListings = 0
	return referrers, err
}

// skipListing reports whether the run has given up on referrers. If so, it counts the skipped listing.
func (s *syncRun) skipListing(repo string, subject digest.Digest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.failedListings < maxFailedListings {
		return false
	}

	if s.skippedListings == 0 {
		s.firstSkipped = repo + "@" + subject.String()
	}
	s.skippedListings++
	return true
}

// reportSkippedListings records a single failure for all skipped listings. Call it after the transfer has ended.
func (s *syncRun) reportSkippedListings() {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.skippedListings == 0 {
		return
	}

	s.extraFailures++
	s.progress.Done++
	s.progress.Failed++
	s.recordFailure(s.firstSkipped, fmt.Errorf(
		"referrers may be missing for this manifest and %d more, because %s repeatedly failed to list referrers",
		s.skippedListings-1, s.upstream.Name))
}
