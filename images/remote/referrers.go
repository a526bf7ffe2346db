package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/errdef"

	"pier/internal/jsonlimit"
	"pier/internal/oci"
)

// unsupportedStatuses are the statuses with which registries say that they have no referrers API.
var unsupportedStatuses = []int{
	http.StatusBadRequest, http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusNotAcceptable,
	http.StatusNotImplemented,
}

const (
	// referrersAPIMemory is how long after its last list a repository is known to have the referrers API. Until then, an
	// unsupported status counts as a failure, such as that of a restarting proxy.
	referrersAPIMemory = time.Hour
	// maxReferrersAPIs is for how many repositories a client remembers that.
	maxReferrersAPIs = 10_000
)

// Referrers returns the manifests that have the given subject. If the referrers API is missing or fails, it reads the
// index under the subject's fallback tag (sha256-…) instead. If that doesn't settle the question, Referrers returns
// what it has found, with an error that wraps ErrReferrersUnknown. Its failures never start a backoff.
//
// The list has passed an oci.ReferrerFilter.
func (c *Client) Referrers(ctx context.Context, repo string, subject digest.Digest) ([]oci.Descriptor, error) {
	search := referrerSearch{client: c, repo: repo, subject: subject}

	err := search.try(ctx, search.readAPI)
	if err != nil {
		err = search.fallBack(ctx, err)
	}
	return search.referrers, err
}

// referrerSearch collects the referrers of one manifest.
type referrerSearch struct {
	client  *Client
	repo    string
	subject digest.Digest
	referrerList

	isPaged    bool // The API has announced another page.
	refused    bool // A request was denied, or redirected to something unusable.
	tagMissing bool // The fallback tag is known not to exist.
}

// try reads one source of referrers, unless a backoff is in effect. It returns ErrNotFound if that source doesn't
// exist, and an *Error for any other failure.
func (s *referrerSearch) try(ctx context.Context, read func(context.Context) error) error {
	if err := s.client.health.checkBackoff(scope{Manifests, s.repo}, IsBackground(ctx)); err != nil {
		return err
	}
	return s.tryNow(ctx, read)
}

// tryNow is like try, but ignores the backoff.
func (s *referrerSearch) tryNow(ctx context.Context, read func(context.Context) error) error {
	ctx, trace := withTrace(ctx, traceOf(ctx).timeout)
	err := withinTotalTimeout(ctx, read)
	if err == nil {
		return nil
	}

	s.isPaged = s.isPaged || trace.isPaged
	if meansUnsupported(err) && !s.hasPart() {
		return ErrNotFound
	}

	status := statusOf(err)
	isDiverted := status/100 == 3 || (trace.redirected && status/100 != 5)
	s.refused = isDenial(status) || isDiverted
	return s.client.newError(err, trace)
}

func meansUnsupported(err error) bool {
	return errors.Is(err, errdef.ErrUnsupported) || slices.Contains(unsupportedStatuses, statusOf(err))
}

// hasPart reports whether the registry has sent a part of a list.
func (s *referrerSearch) hasPart() bool {
	return s.isPaged || s.hasEntries
}

// fallBack reads the fallback tag after the API has ended with apiErr, and returns the error of the whole search.
func (s *referrerSearch) fallBack(ctx context.Context, apiErr error) error {
	// An API that has sent a part of its list is in use, so the tag can't stand in for it.
	err := apiErr
	if !s.hasPart() {
		tagErr := s.try(ctx, s.readTag)
		s.tagMissing = errors.Is(tagErr, ErrNotFound)
		if tagErr == nil || errors.Is(apiErr, ErrNotFound) {
			err = tagErr
		}
	}

	if err == nil || errors.Is(err, ErrNotFound) {
		return nil
	}
	return cmp.Or(ctx.Err(), fmt.Errorf("%w: %w", ErrReferrersUnknown, err))
}

func (s *referrerSearch) readAPI(ctx context.Context) error {
	lister := s.client.lister(s.repo)
	_ = lister.SetReferrersCapability(true) // This disables the library's fallback, and can't fail on a new lister.

	err := s.client.readList(ctx, func(ctx context.Context) error {
		return lister.Referrers(ctx, v1.Descriptor{Digest: s.subject}, "", s.addPage)
	})
	if err == nil {
		s.client.listedReferrers.Add(s.repo, time.Now())
		return s.invalid
	}

	if meansUnsupported(err) && s.client.hasReferrersAPI(s.repo) {
		status := cmp.Or(statusOf(err), traceOf(ctx).listStatus)
		return invalidContent(fmt.Sprintf("the referrers API has worked before, but now answers %d without a list", status))
	}
	return err
}

// hasReferrersAPI reports whether the referrers API has recently delivered a list in a repository.
func (c *Client) hasReferrersAPI(repo string) bool {
	listed, ok := c.listedReferrers.Get(repo)
	return ok && time.Since(listed) < referrersAPIMemory
}

// fallbackTag returns the tag under which a registry without the referrers API lists the referrers of a manifest.
func fallbackTag(subject digest.Digest) string {
	return fmt.Sprintf("%s-%.64s", subject.Algorithm(), subject.Encoded())
}

func (s *referrerSearch) readTag(ctx context.Context) error {
	tag := fallbackTag(s.subject)
	m, err := s.client.downloadManifest(ctx, s.repo, tag)
	if err != nil {
		return err
	}

	// Some tools tag an image with its own digest.
	if m.MediaType != oci.TypeOCIIndex || m.Digest == s.subject {
		return errdef.ErrNotFound
	}

	return s.client.readList(ctx, func(context.Context) error {
		var index v1.Index
		if err := jsonlimit.Unmarshal(m.Body, &index, oci.MaxDecodedManifest); err != nil {
			return invalidContent("the tag " + tag + " is not a valid index")
		}
		if err := s.addPage(index.Manifests); err != nil {
			return err
		}
		return s.invalid
	})
}

// referrerList accumulates pages of referrers, and bounds their number and size.
type referrerList struct {
	referrers []oci.Descriptor
	bytes     int
	filter    oci.ReferrerFilter

	hasEntries bool
	// invalid is the error for an entry that had to be left out. The other entries are still worth reading.
	invalid error
}

func (l *referrerList) addPage(page []v1.Descriptor) error {
	for _, d := range page {
		l.hasEntries = true
		if !l.filter.Passes(d.ArtifactType) {
			continue
		}

		l.bytes += len(d.MediaType) + len(d.ArtifactType) + len(fmt.Sprint(d.Annotations))
		if len(l.referrers) == maxReferrers || l.bytes > oci.MaxManifest {
			return invalidContent(fmt.Sprintf("the registry lists more than %d referrers, or 4 MiB of them", maxReferrers))
		}

		if _, err := oci.ParseDigest(string(d.Digest)); err != nil {
			l.invalid = invalidContent(fmt.Sprintf("the registry lists a referrer with the invalid digest %.80q", d.Digest))
			continue
		}

		l.referrers = append(l.referrers, oci.Descriptor{
			MediaType:    d.MediaType,
			Digest:       d.Digest,
			Size:         d.Size,
			ArtifactType: d.ArtifactType,
			Annotations:  d.Annotations,
		})
	}
	return nil
}

// FindReferrers returns the digests of the manifests that have the given subject, for a transfer. Unlike Referrers, it
// doesn't read the fallback tags of a registry without the referrers API, because a transfer copies those as tags.
//
// It fails like Referrers. Unless the API has recently worked in the repository, it can also fail with
// ErrReferrersUnsupported or ErrReferrersRefused.
func (c *Client) FindReferrers(ctx context.Context, repo string, subject digest.Digest) ([]digest.Digest, error) {
	// A limit on manifests says nothing about the referrers API, and a transfer finishes the images that it has begun.
	search := referrerSearch{client: c, repo: repo, subject: subject}
	err := search.tryNow(ctx, search.readAPI)
	if errors.Is(err, ErrNotFound) {
		return nil, ErrReferrersUnsupported
	}
	if err != nil {
		err = search.fallBack(ctx, err)
	}

	if search.refused && search.tagMissing && !c.hasReferrersAPI(repo) {
		return nil, ErrReferrersRefused
	}

	var digests []digest.Digest
	for _, referrer := range search.referrers {
		digests = append(digests, referrer.Digest)
	}
	return digests, err
}
