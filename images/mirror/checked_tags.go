package mirror

import (
	"context"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/images/inspect"
	"pier/images/remote"
)

// A HEAD request for a new tag stores nothing, because a client that only watches the tag must not use up the
// upstream's rate limit. The tag is stored when a pull follows: either of its manifest, or, if the client already has
// the tag's index, of one of its platforms.

const (
	// maxIndexDownloads is how many indexes are downloaded in search of the one that lists a pulled platform.
	maxIndexDownloads = 3
	// entriesMemory is how long the entries of such an index are remembered, so that it isn't downloaded again.
	entriesMemory = 24 * time.Hour
	// bytesPerDigest estimates the memory for one of those entries.
	bytesPerDigest = 160
)

// rememberCheck notes that a HEAD request has resolved a new tag to a manifest that isn't stored.
func (r *Repository) rememberCheck(move tagMove, m remote.Manifest) {
	addRecent(r.upstream.responses, r.key("tags of", m.Digest), move)

	if inspect.IsIndex(m.MediaType) {
		addRecent(r.upstream.responses, r.key("checked indexes", ""), m.Digest)
	}
}

// recentTags returns the new tags that recent HEAD requests have resolved to a manifest.
func (r *Repository) recentTags(d digest.Digest) []tagMove {
	return recent[tagMove](r.upstream.responses, r.key("tags of", d))
}

// cacheWithRecentTags stores a manifest, and adds the tags that recent HEAD requests have resolved to its digest.
func (r *Repository) cacheWithRecentTags(ctx context.Context, d digest.Digest) error {
	for _, move := range r.recentTags(d) {
		if err := r.cacheManifest(ctx, d, move); err != nil {
			return err
		}
	}

	// Store the manifest without a tag, in case no tag could be added.
	return r.cacheManifest(ctx, d, tagMove{})
}

// cacheIndexOf stores the recently checked index that lists a pulled manifest, if there is one, together with its tags.
// The pull doesn't depend on that, so it waits only briefly, and a failure is only logged.
func (r *Repository) cacheIndexOf(ctx context.Context, platform digest.Digest) {
	candidates := r.possibleIndexesOf(platform)
	if len(candidates) == 0 {
		return
	}

	search := r.m.tasks.start(r.key("index of", platform), func(ctx context.Context) (any, error) {
		err := r.cacheMatchingIndex(remote.InBackground(ctx), candidates, platform)
		if err != nil && ctx.Err() == nil {
			r.m.cfg.Logger.Warn("can't fetch an image's index", "repository", r.name, "digest", platform, "err", err)
		}
		return nil, nil
	})
	search.endsWithin(ctx, layerWait)
}

// possibleIndexesOf returns the recently checked indexes through which a client may have found a stored manifest,
// newest first.
func (r *Repository) possibleIndexesOf(platform digest.Digest) []digest.Digest {
	indexes := recent[digest.Digest](r.upstream.responses, r.key("checked indexes", ""))
	if len(indexes) == 0 || len(r.recentTags(platform)) > 0 {
		return nil
	}

	info, _ := r.m.cfg.State.StatManifest(r.name, platform)
	parent, _ := r.m.cfg.State.NewestParent(r.name, platform)
	if parent != "" || inspect.IsIndex(info.MediaType) {
		return nil // This is an ordinary pull, which must not download the indexes that other clients watch.
	}

	indexes = slices.DeleteFunc(indexes, func(index digest.Digest) bool {
		entries, _, isKnown := cached[[]digest.Digest](r.upstream.responses, r.key("entries", index))
		isUnrelated := isKnown && !slices.Contains(entries, platform)
		return isUnrelated || len(r.recentTags(index)) == 0 || r.hasManifest(index)
	})
	slices.Reverse(indexes)
	return indexes[:min(len(indexes), maxIndexDownloads)]
}

// cacheMatchingIndex stores the first of the indexes that lists a platform. It stores no others, because Pier would
// then download every update of their tags.
func (r *Repository) cacheMatchingIndex(ctx context.Context, indexes []digest.Digest, platform digest.Digest) error {
	responses := r.upstream.responses

	for _, index := range indexes {
		entriesKey := r.key("entries", index)

		m, err := r.load(ctx, index)
		if err == nil && !slices.Contains(m.Needs, platform) {
			responses.put(entriesKey, m.Needs, entriesMemory, bytesPerDigest*len(m.Needs))
			continue
		}

		// If this attempt fails, further pulls must not repeat it at once.
		responses.put(entriesKey, []digest.Digest{}, remote.DefaultBackoff, 0)
		if err != nil {
			return err
		}

		r.keepDownload(remote.Manifest{Digest: index, MediaType: m.MediaType, Size: m.Size, Body: m.body})
		return r.cacheWithRecentTags(ctx, index)
	}
	return nil
}
