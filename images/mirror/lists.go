package mirror

import (
	"context"
	"errors"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/remote"
	"pier/internal/oci"
)

// listResponse is the upstream's cached response to a request for a list.
type listResponse[T any] struct {
	entries []T
	err     error
}

// cachedList returns the list that is cached under a key, or calls fetch and caches its result. sizeOf estimates the
// memory of one entry, in bytes.
func cachedList[T any](
	ctx context.Context, r *Repository, key string, sizeOf func(T) int, fetch func(context.Context) ([]T, error),
) ([]T, error) {
	if earlier, _, ok := cached[listResponse[T]](r.upstream.responses, key); ok {
		return earlier.entries, earlier.err
	}

	return share(ctx, &r.m.tasks, key, func(ctx context.Context) ([]T, error) {
		entries, err := fetch(ctx)

		size := 0
		for _, entry := range entries {
			size += sizeOf(entry)
		}

		r.upstream.responses.put(key, listResponse[T]{entries: entries, err: err}, r.upstream.ttlFor(err), size)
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

func (r *Repository) remoteTags(ctx context.Context) ([]oci.Tag, error) {
	return cachedList(ctx, r, r.key("tags", ""), sizeOfTag, func(ctx context.Context) ([]oci.Tag, error) {
		return r.upstream.registry.Tags(remote.WithTimeout(ctx, r.listTimeout()), r.remoteName())
	})
}

// Tags returns the tags that the upstream has, in byte order. The list is cached, so the caller must not modify it.
// Tags returns fsm.ErrNameUnknown if the upstream lacks the repository, and a *remote.Error if the upstream fails.
func (r *Repository) Tags(ctx context.Context) ([]oci.Tag, error) {
	tags, err := r.remoteTags(ctx)
	if errors.Is(err, remote.ErrNotFound) {
		return nil, fsm.ErrNameUnknown
	}
	return tags, err
}

// Referrers returns the referrers that the upstream has for a manifest. The list is cached, so the caller must not
// modify it. If the list may be incomplete, it comes with an error that wraps remote.ErrReferrersUnknown.
func (r *Repository) Referrers(ctx context.Context, subject digest.Digest) ([]oci.Descriptor, error) {
	return r.remoteReferrers(ctx, subject, r.listTimeout())
}

func (r *Repository) remoteReferrers(
	ctx context.Context, subject digest.Digest, timeout time.Duration,
) ([]oci.Descriptor, error) {
	key := r.key("referrers within "+timeout.String(), subject)

	return cachedList(ctx, r, key, sizeOfReferrer, func(ctx context.Context) ([]oci.Descriptor, error) {
		return r.upstream.registry.Referrers(remote.WithTimeout(ctx, timeout), r.remoteName(), subject)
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
