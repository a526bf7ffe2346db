package mirror

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/remote"
	"pier/internal/oci"
)

// pagingTTL is how long the later pages of a client's listing may come from the list that its first page has fetched.
const pagingTTL = time.Minute

// listResponse is the upstream's cached response to a request for a list.
type listResponse[T any] struct {
	entries []T
	err     error
	fetched time.Time
}

// cachedList returns the list that is cached under a key, or calls fetch and caches its result. sizeOf estimates the
// memory of one entry, in bytes. isLaterPage is set if the client is continuing a listing.
func cachedList[T any](
	ctx context.Context, r *Repository, key string, isLaterPage bool,
	sizeOf func(T) int, fetch func(context.Context) ([]T, error),
) ([]T, error) {
	earlier, _, isFresh := cached[listResponse[T]](r.upstream.responses, key)
	if isFresh || (isLaterPage && earlier.err == nil && time.Since(earlier.fetched) < pagingTTL) {
		return earlier.entries, earlier.err
	}

	return share(ctx, &r.m.tasks, key, func(ctx context.Context) ([]T, error) {
		entries, err := fetch(ctx)

		size := 0
		for _, entry := range entries {
			size += sizeOf(entry)
		}

		response := listResponse[T]{entries: entries, err: err, fetched: time.Now()}
		r.upstream.responses.put(key, response, r.upstream.ttlFor(err), size)
		return entries, err
	})
}

// listTimeout returns how long the upstream may stay silent when a client asks for a list. The time is short only if
// the repository has local entries to serve instead.
func (r *Repository) listTimeout() time.Duration {
	if r.exists {
		return r.upstream.Timeout
	}
	return remote.LongTimeout
}

// unlessSlow calls list, but hardly waits for an upstream that is known to be slow if there are local entries to serve.
func unlessSlow[T any](ctx context.Context, r *Repository, list func(context.Context) ([]T, error)) ([]T, error) {
	if !r.exists || !r.isSlow() {
		return list(ctx)
	}

	limited, cancel := context.WithTimeout(ctx, slowTimeout)
	defer cancel()

	entries, err := list(limited)
	if limited.Err() != nil && ctx.Err() == nil {
		return nil, r.timeoutError()
	}
	return entries, err
}

func (r *Repository) remoteTags(ctx context.Context, viewer *remote.Client, isLaterPage bool) ([]oci.Tag, error) {
	key := r.key("tags", strconv.FormatBool(viewer.HasCredentials()))

	return cachedList(ctx, r, key, isLaterPage, sizeOfTag, func(ctx context.Context) ([]oci.Tag, error) {
		return viewer.Tags(remote.WithTimeout(ctx, r.listTimeout()), r.remoteName())
	})
}

// Tags returns the tags that the upstream has, in byte order. isLaterPage is set if the client is continuing a listing.
// The list is cached, so the caller must not modify it. Tags returns fsm.ErrNameUnknown if the upstream lacks the
// repository, and a *remote.Error if the upstream fails.
func (r *Repository) Tags(ctx context.Context, isLaterPage bool) ([]oci.Tag, error) {
	tags, err := unlessSlow(ctx, r, func(ctx context.Context) ([]oci.Tag, error) {
		return r.remoteTags(ctx, r.viewer(), isLaterPage)
	})
	if errors.Is(err, remote.ErrNotFound) {
		return nil, fsm.ErrNameUnknown
	}
	return tags, err
}

// Referrers is like Tags, for the referrers of a manifest. If the upstream fails, the list may be incomplete, and comes
// with an error.
func (r *Repository) Referrers(ctx context.Context, subject digest.Digest, isLaterPage bool) ([]oci.Descriptor, error) {
	return unlessSlow(ctx, r, func(ctx context.Context) ([]oci.Descriptor, error) {
		return r.remoteReferrers(ctx, subject, r.listTimeout(), isLaterPage)
	})
}

func (r *Repository) remoteReferrers(
	ctx context.Context, subject digest.Digest, timeout time.Duration, isLaterPage bool,
) ([]oci.Descriptor, error) {
	key := r.key("referrers within "+timeout.String(), subject)

	return cachedList(ctx, r, key, isLaterPage, sizeOfReferrer, func(ctx context.Context) ([]oci.Descriptor, error) {
		return r.viewer().Referrers(remote.WithTimeout(ctx, timeout), r.remoteName(), subject)
	})
}

func sizeOfTag(tag oci.Tag) int {
	const stringHeader = 16
	return stringHeader + len(tag)
}

func sizeOfReferrer(d oci.Descriptor) int {
	const mapEntry = 64

	size := entryOverhead + len(d.MediaType) + len(d.ArtifactType)
	for name, value := range d.Annotations {
		size += mapEntry + len(name) + len(value)
	}
	return size
}
