package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/images/remote"
	"pier/internal/oci"
)

// resolveRequest asks for a manifest by Tag, or by Digest if Tag is empty. It is sent as JSON to the repository's
// owner: the one node that queries the upstream on behalf of the cluster.
type resolveRequest struct {
	Repo   oci.Repo      `json:"repo"`
	Tag    oci.Tag       `json:"tag,omitempty"`
	Digest digest.Digest `json:"digest,omitempty"`
	// Fetch asks the owner to store the manifest. The manifest of a tag is stored in any case.
	Fetch bool `json:"fetch,omitempty"`
}

func (q resolveRequest) ref() string {
	return cmp.Or(string(q.Tag), string(q.Digest))
}

// resolution is the response to a resolveRequest. It describes the manifest that the client should get, unless NotFound
// or Failure is set.
type resolution struct {
	remote.Manifest
	// Stored is set if the mirrored repository has the manifest.
	Stored   bool          `json:"stored,omitempty"`
	NotFound bool          `json:"notFound,omitempty"`
	Failure  *remote.Error `json:"failure,omitempty"`
	// Denied is set in addition to Failure if a rule withholds the image. It is the message for the client.
	Denied string `json:"denied,omitempty"`
	// TTL is how much longer the resolution may be cached.
	TTL time.Duration `json:"valid"`
}

func (r resolution) err() error {
	if r.NotFound {
		return remote.ErrNotFound
	}
	if r.Denied != "" {
		return forbid("%s", r.Denied)
	}
	if r.Failure != nil {
		return r.Failure
	}
	return nil
}

// newResolution converts the result of querying the upstream, or of storing its content, to a resolution.
func (r *Repository) newResolution(m remote.Manifest, err error) resolution {
	result := resolution{Manifest: m, TTL: r.upstream.ttlFor(err)}
	failure, fromUpstream := errors.AsType[*remote.Error](err)
	refusal, isRefused := errors.AsType[*images.RequestError](err)
	_, isQuarantined := errors.AsType[*images.ScanGateError](err)

	switch {
	case isQuarantined:
		return r.newResolution(m, forbid("%v", err))
	case isRefused:
		result.Denied = refusal.Message
		result.Failure = r.failure(refusal.Message)
	case errors.Is(err, fsm.ErrTagImmutable):
		return r.newResolution(m, forbid("the tag has moved at the upstream, but a policy makes it immutable"))
	case errors.Is(err, fsm.ErrQuota):
		return r.newResolution(m, forbid("%s has reached its quota, and no cached layers can be evicted; "+
			"raise the quota, or delete images and run `pier storage gc --now --untagged`", r.name))
	case fromUpstream:
		result.Failure = failure
	case errors.Is(err, remote.ErrNotFound):
		result.NotFound = true
	case err != nil:
		result.Failure = r.failure("the image can't be stored here: " + remote.Describe(err))
	}
	return result
}

// resolveInCluster has the repository's owner resolve a request, and caches the result. A cached result is reused only
// if it is a failure, or if it agrees with current, the digest of the tag in this node's state.
func (r *Repository) resolveInCluster(ctx context.Context, request resolveRequest, current digest.Digest) resolution {
	cacheKey := r.key("resolution", request.ref())
	earlier, _, ok := cached[resolution](r.upstream.responses, cacheKey)
	if ok && (earlier.err() != nil || earlier.Digest == current) {
		return earlier
	}

	resolve := func(ctx context.Context) (resolution, error) {
		result, ok := r.resolveAtOwner(ctx, request)
		if !ok {
			if _, err := r.m.cfg.Images.Log.Wait(ctx, r.upstream.caller(), propose.LatestOrStale); err != nil {
				return resolution{}, err
			}
			result = r.resolveAsOwner(ctx, request)
		}

		if ctx.Err() == nil {
			r.upstream.responses.put(cacheKey, result, result.TTL, 0)
		}
		return result, nil
	}

	var result resolution
	var err error
	if request.Tag != "" {
		result, err = resolve(ctx) // Only the owner knows which of its requests haven't been sent yet.
	} else {
		result, err = share(ctx, &r.m.tasks, r.key("resolve", fmt.Sprint(request.Digest, request.Fetch)), resolve)
	}

	if err != nil {
		return r.newResolution(remote.Manifest{}, err)
	}
	return result
}

// resolveAsOwner resolves a request on this node, by querying the upstream.
func (r *Repository) resolveAsOwner(ctx context.Context, request resolveRequest) resolution {
	if request.Tag != "" {
		return r.resolveTag(ctx, request.Tag)
	}

	if err := r.checkPurgedPart(request.Digest); err != nil {
		return r.newResolution(remote.Manifest{}, err)
	}
	if request.Fetch {
		return r.resolveDigest(ctx, request.Digest)
	}
	return r.describeDigest(ctx, request.Digest)
}

// resolveTag looks a tag up at the upstream, and updates the local tag if that is both allowed and needed. If a
// cached image can be served instead, it waits only for the upstream's timeout, and finishes in the background.
func (r *Repository) resolveTag(ctx context.Context, tag oci.Tag) resolution {
	current, _ := r.m.cfg.State.ResolveTag(r.name, tag)
	move := tagMove{tag: tag, from: current}

	if recent, ok := r.recentCheck(string(tag), current); ok {
		return r.followTag(ctx, move, recent)
	}

	next, previous := r.joinRound(ctx, move)

	// Even an incomplete image is of use to the clients that have its layers, so any cached tag counts.
	hasFallback := current != "" || r.listsCachedReferrers(tag)
	if hasFallback && !(r.answersInTime(ctx, previous) && r.answersInTime(ctx, next)) {
		return r.newResolution(remote.Manifest{}, r.timeoutError())
	}

	if err := next.task.wait(ctx); err != nil {
		return r.newResolution(remote.Manifest{}, err)
	}
	return next.task.value.(resolution)
}

// timeoutError is the reason for serving cached content while a request to the upstream is still running.
func (r *Repository) timeoutError() error {
	failure := r.failure(fmt.Sprintf("the registry sent nothing for %s", r.upstream.Timeout))
	failure.Outage = true
	return failure
}

// followTag applies latest, the upstream's response for a tag, to the local tag.
func (r *Repository) followTag(ctx context.Context, move tagMove, latest resolution) resolution {
	if latest.err() != nil {
		return latest
	}

	allowed, err := r.judge(ctx, move, latest.Digest, false)
	if err != nil {
		return r.newResolution(remote.Manifest{}, err)
	}

	result := resolution{Digest: allowed.image, Stored: true, TTL: latest.TTL}
	switch {
	case allowed.delay > 0:
		result.TTL = min(latest.TTL, allowed.delay)
		err = r.keepDuringDelay(ctx, move, allowed)

	case latest.Digest == move.from:

	case move.from != "" && r.isComplete(move.from):
		err = tagUpdate{Repository: r, move: move, image: latest.Digest}.advance(ctx)

	default:
		err = r.cacheManifest(ctx, latest.Digest, move)
	}

	if err != nil {
		return r.newResolution(remote.Manifest{}, err)
	}
	return result
}

// keepDuringDelay gives a deleted tag its last image back, for as long as the upstream's new image has to wait.
func (r *Repository) keepDuringDelay(ctx context.Context, move tagMove, allowed verdict) error {
	if !move.addsTag() {
		return nil
	}

	if allowed.image != "" && r.checkPurgedPart(allowed.image) == nil {
		err := r.cacheManifest(ctx, allowed.image, move)
		if !errors.Is(err, remote.ErrNotFound) {
			return err
		}
	}

	until := time.Now().Add(allowed.delay).UTC().Format(time.RFC3339)
	return forbid("%s:%s has moved at the upstream, and its old image is gone; the new image is delayed until %s, "+
		"unless an administrator runs `pier upstream accept`", r.name, move.tag, until)
}

// tagCheck is the upstream's cached response for a tag or a digest.
type tagCheck struct {
	resolution
	local digest.Digest // the digest that the tag had in the mirrored repository at the time of the request
}

// recentCheck returns the upstream's response for a tag or a digest, if it is still fresh. current is the digest of the
// tag in the mirrored repository.
//
// A response dates from when its request was sent. If a sync run or another node has moved the tag since then, the
// response must not move it back, so only callers that have seen the same digest share a request or its response.
func (r *Repository) recentCheck(ref string, current digest.Digest) (resolution, bool) {
	earlier, ttl, ok := cached[tagCheck](r.upstream.responses, r.key("check", ref))
	earlier.TTL = ttl

	return earlier.resolution, ok && (current == earlier.local || current == earlier.Digest)
}

// checkUpstream looks a tag or a digest up at the upstream, and keeps the response for recentCheck.
func (r *Repository) checkUpstream(ctx context.Context, ref string, current digest.Digest) resolution {
	began := time.Now()
	result := r.newResolution(r.statManifest(ctx, ref))
	result.TTL = max(result.TTL-time.Since(began), 0)

	r.upstream.responses.put(r.key("check", ref), tagCheck{resolution: result, local: current}, result.TTL, 0)
	return result
}

// describeDigest looks a manifest up at the upstream, without storing it.
func (r *Repository) describeDigest(ctx context.Context, d digest.Digest) resolution {
	if recent, ok := r.recentCheck(string(d), ""); ok {
		return recent
	}

	result, err := share(ctx, &r.m.tasks, r.key("check", d), func(ctx context.Context) (resolution, error) {
		return r.checkUpstream(ctx, string(d), ""), nil
	})
	if err != nil {
		return r.newResolution(remote.Manifest{}, err)
	}
	return result
}

// resolveDigest stores the manifest with the given digest. A failure is cached, so that retries don't reach the
// upstream.
func (r *Repository) resolveDigest(ctx context.Context, d digest.Digest) resolution {
	key := r.key("check", d)
	if earlier, ttl, ok := cached[tagCheck](r.upstream.responses, key); ok && earlier.err() != nil {
		earlier.TTL = ttl
		return earlier.resolution
	}

	err := r.cacheManifest(ctx, d, tagMove{})
	result := r.newResolution(remote.Manifest{Digest: d}, err)
	if err != nil {
		r.upstream.responses.put(key, tagCheck{resolution: result}, result.TTL, 0)
		return result
	}

	// If other images have brought all blobs of a platform, no download will start its prefetch.
	if index, _ := r.m.cfg.State.NewestParent(r.name, d); index != "" && r.isComplete(d) {
		r.prefetchImage(d)
	}

	result.Stored = true
	return result
}
