package mirror

import (
	"context"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/remote"
)

// listed is the upstream's answer to a request for a list.
type listed[T any] struct {
	entries []T
	err     error
}

// list returns a list of the upstream, which it remembers as it does a tag. get also returns the list's size in bytes.
func list[T any](ctx context.Context, c *Repository, key string, get func(context.Context) ([]T, int, error)) ([]T, error) {
	if old, _, ok := cached[listed[T]](c.upstream.responses, key); ok {
		return old.entries, old.err
	}
	return share(ctx, &c.m.tasks, key, func(ctx context.Context) ([]T, error) {
		entries, bytes, err := get(ctx)
		if err != nil {
			entries, bytes = nil, 0
		}
		c.upstream.responses.put(key, listed[T]{entries, err}, c.upstream.ttlFor(err), bytes)
		return entries, err
	})
}

func (c *Repository) remoteTags(ctx context.Context) ([]fsm.Tag, error) {
	return list(ctx, c, c.key("tags", ""), func(ctx context.Context) (tags []fsm.Tag, bytes int, err error) {
		tags, err = c.upstream.registry.Tags(ctx, c.remoteName())
		for _, t := range tags {
			bytes += len(t) + 16
		}
		return tags, bytes, err
	})
}

// Tags returns the tags that the upstream has, in byte order. The caller must not change them. The error is
// fsm.ErrNameUnknown or a *remote.Error.
func (c *Repository) Tags(ctx context.Context) ([]fsm.Tag, error) {
	tags, err := c.remoteTags(ctx)
	if err == remote.ErrNotFound {
		err = fsm.ErrNameUnknown
	}
	return tags, err
}

// Referrers returns the referrers that the upstream has for a digest. The caller must not change them. The error is an
// *remote.Error.
func (c *Repository) Referrers(ctx context.Context, subject digest.Digest) ([]fsm.Descriptor, error) {
	all, err := list(ctx, c, c.key("referrers", subject), func(ctx context.Context) ([]fsm.Descriptor, int, error) {
		all, err := c.upstream.registry.Referrers(ctx, c.remoteName(), subject)
		bytes := 0
		for _, d := range all {
			bytes += entryOverhead + len(d.MediaType) + len(d.ArtifactType)
			for name, value := range d.Annotations {
				bytes += len(name) + len(value) + 64
			}
		}
		return all, bytes, err
	})
	if err == remote.ErrNotFound {
		err = nil
	}
	return all, err
}
