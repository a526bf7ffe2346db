package mirror

import (
	"context"
	"errors"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images"
	"pier/images/inspect"
	"pier/images/propose"
	"pier/images/remote"
	"pier/internal/oci"
	"pier/internal/outcome"
)

// fallbackHistory is how many entries of a tag's history are searched for a complete image when the upstream fails.
const fallbackHistory = 10

// Found describes the manifest that a client receives from a mirrored repository.
type Found struct {
	images.Resolved
	// Warning explains why the tag may be out of date. It is empty if the upstream has confirmed the tag.
	Warning string
}

// Resolve finds the manifest for a tag or a digest, consulting the upstream if necessary. fetch is false for a HEAD
// request. The manifest is stored in the repository, except that a HEAD request for a digest may describe a manifest
// that only the upstream has.
//
// If the upstream fails, a cached tag resolves to its newest complete image, and anything uncached fails with a
// *remote.Error. An image that a rule here or at the upstream withholds results in an *images.RequestError. The other
// errors are those of images.Manifests.Resolve, such as fsm.ErrManifestUnknown.
func (r *Repository) Resolve(
	ctx context.Context, caller propose.Caller, ref images.Reference, fetch bool,
) (Found, error) {
	rule, err := r.m.cfg.State.SignerRule(r.name)
	if err != nil {
		return Found{}, err
	}

	// Verifying signatures needs the stored manifest, both now and later when a client pulls one of its platforms.
	needsSignature := len(rule.Signers) > 0
	found, err := r.find(ctx, caller, ref, fetch || needsSignature)
	if err != nil {
		return found, err
	}

	found.Resolved, err = r.m.cfg.Images.Manifests.Admit(ctx, caller, ref, found.Resolved, signatureSource{r})
	if err != nil {
		return found, err
	}

	canFetch := found.Warning == "" && found.Stale == nil
	if canFetch && inspect.IsIndex(found.MediaType) {
		r.prefetchAttestations(found.Digest)
	}
	return found, nil
}

// find is Resolve without the signature check.
func (r *Repository) find(ctx context.Context, caller propose.Caller, ref images.Reference, fetch bool) (Found, error) {
	local, err := r.m.cfg.Images.Manifests.Find(ctx, caller, ref)
	if err != nil && !images.IsUnknown(err) {
		return Found{}, err
	}

	isCached := err == nil
	if isCached && ref.Tag == "" {
		return r.countHit(Found{Resolved: local}, fetch), nil
	}

	// Without a quorum the tag can't be updated, so there is no point in querying the upstream.
	if isCached && local.Stale != nil {
		found, err := r.fallBack(ctx, caller, ref.Tag, local, local.Stale, fetch)
		found.Stale = local.Stale
		found.Warning = ""
		return found, err
	}

	// A tag is stored even for a HEAD request, because a client that already has its index may ask only for a platform.
	// Setting Fetch for both methods lets a HEAD and a GET share one lookup.
	request := resolveRequest{Repo: r.name, Tag: ref.Tag, Digest: ref.Digest, Fetch: fetch || ref.Tag != ""}
	result := r.resolveInCluster(ctx, request, local.Digest)

	switch {
	case ctx.Err() != nil:
		return Found{}, ctx.Err()
	case result.err() != nil && isCached:
		return r.fallBack(ctx, caller, ref.Tag, local, result.err(), fetch)
	case result.NotFound, result.Failure != nil && r.listsCachedReferrers(ref.Tag):
		return Found{}, fsm.ErrManifestUnknown
	case result.Failure != nil:
		return Found{}, relayDenial(result.err())
	case result.Digest != local.Digest:
		return r.describeNew(ctx, caller, result)
	}

	// The tag is up to date, but the upstream may have failed before it sent all layers.
	outage := r.upstream.stats.CheckBackoff(remote.Blobs, r.remoteName())
	if outage != nil && !r.isComplete(local.Digest) {
		return r.fallBack(ctx, caller, ref.Tag, local, outage, fetch)
	}

	return r.countHit(Found{Resolved: local}, fetch), nil
}

// describeNew returns the result of a cache miss.
func (r *Repository) describeNew(ctx context.Context, caller propose.Caller, result resolution) (Found, error) {
	if !result.Stored {
		info := fsm.ManifestInfo{Digest: result.Digest, MediaType: result.MediaType, Size: result.Size}
		return Found{ManifestInfo: info}, nil
	}

	stored, err := r.m.cfg.Images.Manifests.Find(ctx, caller, images.Reference{Repo: r.name, Digest: result.Digest})
	if err == nil {
		r.upstream.stats.count(false, stored.Size)

		// While some repositories fail, only a download shows that the upstream works for others.
		if r.UpstreamFails() {
			r.m.cfg.Outcomes.Request(outcome.Upstream.With(r.Upstream()), outcome.Subject{}, nil)
		}
	}
	return Found{Resolved: stored}, err
}

// countHit counts a cache hit if the client fetches the manifest, and returns found unchanged.
func (r *Repository) countHit(found Found, fetch bool) Found {
	if fetch {
		r.upstream.stats.count(true, found.Size)
	}
	return found
}

// fallBack returns the newest complete image in a tag's history, with cause as the warning. If no image is complete, it
// returns the current one, since the client may already have the missing layers.
func (r *Repository) fallBack(
	ctx context.Context, caller propose.Caller, tag oci.Tag, current images.Resolved, cause error, fetch bool,
) (Found, error) {
	r.upstream.stats.fallbacks.Add(1)

	found := Found{Resolved: current, Warning: cause.Error()}
	if errors.Is(cause, remote.ErrNotFound) {
		found.Warning = "the upstream " + r.Upstream() + " no longer has this tag"
	}

	if r.isImmutable(tag) {
		return r.countHit(found, fetch), nil
	}

	complete, err := r.newestCompleteImage(tag)
	if complete != "" {
		found.Resolved, err = r.m.cfg.Images.Manifests.Find(ctx, caller, images.Reference{Repo: r.name, Digest: complete})
	}
	return r.countHit(found, fetch), err
}

// newestCompleteImage returns the latest image of a tag that can be pulled without the upstream, or "" if there is
// none.
func (r *Repository) newestCompleteImage(tag oci.Tag) (digest.Digest, error) {
	history, err := r.m.cfg.State.History(r.name, tag, fallbackHistory)
	if err != nil {
		return "", err
	}

	for _, entry := range history {
		if entry.Digest == "" {
			break // The tag was deleted at this point, and its earlier images must not come back.
		}
		if r.isComplete(entry.Digest) {
			return entry.Digest, nil
		}
	}
	return "", nil
}

// tagMove is a conditional request to move a tag: the tag must still point at the digest in the from field. The zero
// value moves no tag.
type tagMove struct {
	tag  oci.Tag
	from digest.Digest // If this is empty, the tag must not exist yet.
}

func (m tagMove) addsTag() bool {
	return m.tag != "" && m.from == ""
}

// cacheManifest stores a manifest that a client is pulling, and moves a tag to it. Concurrent calls share the work.
func (r *Repository) cacheManifest(ctx context.Context, d digest.Digest, move tagMove) error {
	key := r.key("cache", string(d)+string(move.tag))

	_, err := share(ctx, &r.m.tasks, key, func(ctx context.Context) (any, error) {
		m, err := r.load(ctx, d)
		if err != nil {
			return nil, err
		}

		// In a synced repository, a new tag gets the same time whether a pull or a sync run sees it first.
		isSynced := r.upstream.selects(r.upstream.Ahead, r.name)
		var pushed time.Time
		if isSynced && move.addsTag() {
			record, _ := r.m.Syncer.record(r.upstream.Upstream)
			pushed = r.timeOfNewTag(ctx, m, record.notBefore(r, move.tag))
		}

		err = r.store(ctx, m, move, pushed, !isSynced)
		if errors.Is(err, fsm.ErrConditionFailed) {
			// Another request has moved the tag, but this client still needs the manifest.
			return nil, r.store(ctx, m, tagMove{}, time.Time{}, false)
		}
		return nil, err
	})
	return err
}

// parsedManifest is a parsed manifest together with its original bytes.
type parsedManifest struct {
	oci.Parsed
	digest digest.Digest
	body   []byte
	stored bool // The manifest was read from the mirrored repository, and not from the upstream.
}

// load reads and parses a manifest.
func (r *Repository) load(ctx context.Context, d digest.Digest) (parsedManifest, error) {
	raw, stored, err := r.readManifest(ctx, d)
	if err != nil {
		return parsedManifest{}, err
	}

	m, err := r.parse(ctx, d, raw.MediaType, raw.Body)
	m.stored = stored
	return m, err
}

// statManifest looks a tag or a digest up at the upstream. If that takes a download, it keeps the manifest for
// readManifest, so that the pull counts only once against a rate limit.
func (r *Repository) statManifest(ctx context.Context, ref string) (remote.Manifest, error) {
	m, err := r.viewer().StatManifest(ctx, r.remoteName(), ref)
	if err == nil {
		r.upstream.responses.put(r.key("manifest", m.Digest), m, digestTTL, cap(m.Body))
	}

	m.Body = nil
	return m, err
}

// readManifest reads a manifest from the repository, or downloads it if the repository has no undamaged copy.
func (r *Repository) readManifest(ctx context.Context, d digest.Digest) (m remote.Manifest, stored bool, err error) {
	if local, err := r.m.cfg.State.Manifest(r.name, d); err == nil {
		return remote.Manifest{MediaType: local.MediaType, Body: local.Body}, true, nil
	}

	m, err = share(ctx, &r.m.tasks, r.key("get", d), func(ctx context.Context) (remote.Manifest, error) {
		return r.downloadManifest(ctx, d)
	})
	return m, false, err
}

// downloadManifest downloads a manifest with the upstream's credentials, unless its lookup has already done so. If the
// repository has to be public, such a lookup comes first.
func (r *Repository) downloadManifest(ctx context.Context, d digest.Digest) (remote.Manifest, error) {
	key := r.key("manifest", d)

	seen, _, wasSeen := cached[remote.Manifest](r.upstream.responses, key)
	if !wasSeen && r.hidesAccount() {
		if _, err := r.statManifest(ctx, d.String()); err != nil {
			return remote.Manifest{}, err
		}
		seen, _, wasSeen = cached[remote.Manifest](r.upstream.responses, key)
	}

	if wasSeen && seen.Body != nil {
		return seen, nil
	}
	return r.upstream.registry.GetManifest(ctx, r.remoteName(), d.String())
}

// parse parses a manifest from the upstream, within the node's memory budget for parsing.
func (r *Repository) parse(
	ctx context.Context, d digest.Digest, mediaType string, body []byte,
) (parsedManifest, error) {
	permit, err := r.m.cfg.Images.Parsing.Acquire(ctx, r.upstream.caller().Source, int64(len(body)), nil)
	if err != nil {
		return parsedManifest{}, err
	}
	defer permit.Release()

	parsed, err := oci.ParseManifest(mediaType, body)
	if err != nil {
		return parsedManifest{}, r.failure("the registry sent unusable content: " + remote.Describe(err))
	}
	return parsedManifest{Parsed: parsed, digest: d, body: body}, nil
}

// store commits a manifest and moves a tag to it.
// pushed is the time to record for the tag, or zero for now. With keepUntagged, garbage collection keeps the manifest
// even without a tag. store returns fsm.ErrConditionFailed if the tag has changed in the meantime.
func (r *Repository) store(
	ctx context.Context, m parsedManifest, move tagMove, pushed time.Time, keepUntagged bool,
) error {
	if m.stored && move.tag == "" {
		return nil
	}

	put := fsm.PutManifest{Repo: r.name, Digest: m.digest, MediaType: m.MediaType, Body: m.body}
	if move.tag != "" {
		put.Tags = []oci.Tag{move.tag}
		put.If = fsm.Condition{Absent: move.from == "", Digest: move.from}
	}
	if pushed.Unix() > 0 {
		put.Pushed = uint64(pushed.UnixMilli())
	}

	if r.needsSignedImage(move.tag) {
		if err := r.fetchSignaturesFor(ctx, move, m.digest); err != nil {
			return err
		}
	}

	// The gate judges only stored images, and a refused image has to stay for the scanner.
	if r.isGated(move.tag) {
		if err := r.store(ctx, m, tagMove{}, time.Time{}, keepUntagged); err != nil {
			return err
		}
		if err := r.checkQuarantine(ctx, move.tag, m.digest); err != nil {
			return err
		}
	}

	release, err := r.reserveManifest(ctx, m, move)
	if err != nil {
		return err
	}
	defer release()

	cmd := fsm.CopyManifest{Upstream: r.Upstream(), Put: put, Cached: keepUntagged}
	if err := r.proposeContent(ctx, cmd); err != nil {
		return err
	}
	return r.m.Updates.finish(ctx, r.name, move.tag, m.digest)
}

// reserveManifest checks the free space and reserves quota for a manifest and its tag, as far as they are new.
func (r *Repository) reserveManifest(ctx context.Context, m parsedManifest, move tagMove) (release func(), err error) {
	added := addition{repo: r.name, digest: m.digest}
	if !r.hasManifest(m.digest) {
		added.bytes += m.Size + fsm.EntrySize
	}
	if move.addsTag() {
		added.bytes += fsm.EntrySize
	}
	if added.bytes == 0 {
		return func() {}, nil
	}

	if err := r.m.evictor.makeSpaceForState(ctx, added.bytes); err != nil {
		return nil, err
	}
	return r.m.quotas.reserve(ctx, added)
}

func (r *Repository) hasManifest(d digest.Digest) bool {
	return r.m.cfg.Images.Inspector.Has(r.name, d)
}

func (r *Repository) isComplete(d digest.Digest) bool {
	return r.m.cfg.State.IsComplete(r.name, d)
}
